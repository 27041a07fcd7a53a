// The AWS SDK for JavaScript with its default settings, in the bucket `notes`.

import assert from "node:assert/strict";
import { createReadStream, readFileSync } from "node:fs";

import { S3, GetObjectCommand, PutObjectCommand, UploadPartCommand } from "@aws-sdk/client-s3";
import { Upload } from "@aws-sdk/lib-storage";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";

const s3 = new S3();
const Bucket = "notes";
const read = async (Key) => (await s3.getObject({ Bucket, Key })).Body.transformToString();

async function putTo(command, body) {
  const answer = await fetch(await getSignedUrl(s3, command), { method: "PUT", body });
  assert.equal(answer.status, 200, await answer.text());
  return answer.headers.get("etag");
}

for (const Key of ["js/my file", "js/my+file", "js/100% ação"]) {
  await putTo(new PutObjectCommand({ Bucket, Key, Metadata: { by: "a URL" } }), Key);
  // The SDK compares the stored checksum with the content.
  assert.equal(await read(Key), Key);
  await s3.copyObject({ Bucket, Key: "js/copy", CopySource: encodeURIComponent(`${Bucket}/${Key}`) });
  const copy = await fetch(await getSignedUrl(s3, new GetObjectCommand({ Bucket, Key: "js/copy" })));
  assert.deepEqual([await copy.text(), copy.headers.get("x-amz-meta-by")], [Key, "a URL"]);
}

const parted = { Bucket, Key: "js/parted" };
const { UploadId } = await s3.createMultipartUpload(parted);
const ETag = await putTo(new UploadPartCommand({ ...parted, UploadId, PartNumber: 1 }), "one part");
await s3.completeMultipartUpload({ ...parted, UploadId, MultipartUpload: { Parts: [{ PartNumber: 1, ETag }] } });
assert.equal(await read(parted.Key), "one part");

const large = { Bucket, Key: "js/a large one" };
const params = { ...large, Body: createReadStream("docs/large") };
const { Location } = await new Upload({ client: s3, params }).done();
assert.equal(Location, `${process.env.AWS_ENDPOINT_URL}/notes/js/a%20large%20one`);
assert.ok(readFileSync("docs/large").equals(await (await s3.getObject(large)).Body.transformToByteArray()));

await s3.putObject({ Bucket, Key: "js/stream", Body: createReadStream("docs/s3.md") });
assert.equal(await read("js/stream"), readFileSync("docs/s3.md", "utf8"));

await s3.putObjectAcl({ ...large, ACL: "private" });
assert.deepEqual((await s3.getObjectAcl(large)).Grants.map((grant) => grant.Permission), ["FULL_CONTROL"]);
await assert.rejects(s3.getBucketCors({ Bucket }), { name: "NoSuchCORSConfiguration" });

const CORSRules = [{ AllowedOrigins: ["https://app.test"], AllowedMethods: ["PUT"] }];
await s3.putBucketCors({ Bucket, CORSConfiguration: { CORSRules } });
assert.deepEqual((await s3.getBucketCors({ Bucket })).CORSRules, CORSRules);
const TagSet = [{ Key: "kind", Value: "ação 1+1" }];
await s3.putObjectTagging({ ...large, Tagging: { TagSet } });
assert.deepEqual((await s3.getObjectTagging(large)).TagSet, TagSet);
const Rules = [{ ID: "a", Status: "Enabled", Filter: { Tag: TagSet[0] }, Expiration: { Date: new Date("2200") } }];
await s3.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules } });
assert.deepEqual((await s3.getBucketLifecycleConfiguration({ Bucket })).Rules, Rules);
await Promise.all([s3.deleteBucketCors({ Bucket }), s3.deleteBucketLifecycle({ Bucket })]);

const { Contents } = await s3.listObjectsV2({ Bucket, Prefix: "js/" });
const { Deleted } = await s3.deleteObjects({ Bucket, Delete: { Objects: Contents.map(({ Key }) => ({ Key })) } });
assert.equal(Deleted.length, 7);
