//! These clients of the torture test use its files over S3, with conditions, copies and uploads in
//! parts.

use jangada::invariants::{Content, Operation, Outcome};

use super::clients::{BUCKET, FILES, TIMEOUT, Worker, ledger, name};
use crate::process::{Cluster, until};
use crate::signer::{Key, Request, Response, connect};

/// What these clients do. Each must succeed at some time.
pub(super) const KINDS: [&str; 7] =
    ["put", "create", "replace", "append", "rename", "copy", "parts"];
/// The size of a file that is the first part of every large one: the least that S3 allows.
const FIRST_PART: usize = 5 << 20;
/// How often a conditional write is sent, if it gets no answer.
const ATTEMPTS: usize = 10;

#[derive(Clone)]
pub(super) struct S3 {
    key: Key,
    addresses: Vec<String>,
}

type Headers<'a> = &'a [(&'a str, &'a str)];

impl S3 {
    /// Makes a key, and the first part of large files.
    pub(super) fn prepare(cluster: &Cluster) -> Self {
        let key = Key::create(cluster, 1, "torture --admin *");
        let addresses: Vec<_> = cluster.running().into_iter().map(|id| cluster.s3(id)).collect();
        let first = (format!("/{BUCKET}/first-part"), ".".repeat(FIRST_PART));
        for (target, body) in [(format!("/{BUCKET}"), String::new()), first] {
            let is_made = || key.ask(&addresses[0], "PUT", &target, &body).status == 200;
            until(&target, || is_made().then_some(()));
        }
        Self { key, addresses }
    }
}

impl Worker {
    pub(super) fn s3_command(&mut self, round: u64) {
        let [file, other] = [(); 2].map(|()| name(round, self.below(FILES)));
        let line = format!("{}.{}\n", self.number, self.turn);
        let create = |name: &str, text: &str, replace| Operation::Create {
            name: name.to_owned(),
            content: content(text),
            replace,
        };
        let large = format!("{BUCKET}/{round}/large");
        let (kind, outcome) = match self.below(20) {
            0..2 => {
                let call = self.begin(round, create(&file, &line, true));
                let answer = self.ask("PUT", &file, &[], &line);
                ("put", self.end(call, Ok(outcome_of(answer, &[]))))
            }
            2..5 => {
                let call = self.begin(round, create(&file, &line, false));
                let answer = self.insist("PUT", &file, &[("if-none-match", "*")], &line);
                ("create", self.end(call, Ok(outcome_of(answer, &[(412, Outcome::NameExists)]))))
            }
            5..9 => {
                let Some((old, etag)) = self.get(round, &file, &[]) else { return };
                let name = file.clone();
                let holds = content(&old);
                let call =
                    self.begin(round, Operation::AppendIf { name, holds, content: content(&line) });
                let answer = self.insist("PUT", &file, &[("if-match", &etag)], &(old + &line));
                let refusals = [(412, Outcome::NotDone), (404, Outcome::NoSuchFile)];
                ("replace", self.end(call, Ok(outcome_of(answer, &refusals))))
            }
            9..12 => ("append", self.append_at_end(round, line)),
            12..14 if file != other => {
                let source = format!("/{file}");
                let call = self.begin(round, Operation::Rename { from: file, to: other.clone() });
                let headers = [("x-amz-rename-source", &*source), ("if-none-match", "*")];
                let answer = self.insist("PUT", &format!("{other}?renameObject="), &headers, "");
                ("rename", self.end(call, Ok(outcome_of(answer, EITHER_END))))
            }
            14..17 if file != other => {
                // The ETag pins the content that is copied.
                let Some((text, etag)) = self.get(round, &file, &[]) else { return };
                let call = self.begin(round, create(&other, &text, true));
                let headers =
                    [("x-amz-copy-source", &*file), ("x-amz-copy-source-if-match", &etag)];
                let answer = self.ask("PUT", &other, &headers, "");
                ("copy", self.end(call, Ok(outcome_of(answer, EITHER_END))))
            }
            17 => {
                // The history has a large file without its first part.
                let is_large = self.below(4) == 0;
                let name = if is_large { &large } else { &file };
                let Some((target, parts)) = self.upload_parts(name, is_large, &line) else {
                    return;
                };
                let replace = self.below(2) == 0;
                let call = self.begin(round, create(name, &line, replace));
                let answer = if replace {
                    self.ask("POST", &target, &[], &parts)
                } else {
                    self.insist("POST", &target, &[("if-none-match", "*")], &parts)
                };
                ("parts", self.end(call, Ok(outcome_of(answer, &[(412, Outcome::NameExists)]))))
            }
            _ => {
                self.get(round, &large, &[("range", &format!("bytes={FIRST_PART}-"))]);
                return;
            }
        };
        if outcome == Outcome::Done {
            *self.shared.records().ledgers.over_s3.entry(kind).or_default() += 1;
        }
    }

    /// Reads a file, and returns its content and its ETag.
    fn get(&mut self, round: u64, name: &str, headers: Headers<'_>) -> Option<(String, String)> {
        let call = self.begin(round, Operation::Read { name: name.to_owned() });
        let (outcome, found) = match self.ask("GET", name, headers, "") {
            Some(answer) if answer.status < 300 => {
                let etag = answer.header("etag").unwrap().to_owned();
                (Outcome::Observed(content(&answer.body)), Some((answer.body, etag)))
            }
            None => (Outcome::NotDone, None),
            refusal => (outcome_of(refusal, &[(404, Outcome::NoSuchFile)]), None),
        };
        self.end(call, Ok(outcome));
        found
    }

    /// Appends a line to the ledger of the round, at the offset that was its end.
    fn append_at_end(&mut self, round: u64, line: String) -> Outcome {
        let name = ledger(round);
        let Some(seen) = self.ask("HEAD", &name, &[], "").filter(|it| it.status == 200) else {
            return Outcome::NotDone;
        };
        let offset = [("x-amz-write-offset-bytes", seen.header("content-length").unwrap())];
        let call =
            self.begin(round, Operation::Append { name: name.clone(), content: content(&line) });
        let answer = self.insist("PUT", &name, &offset, &line);
        let outcome = match &answer {
            Some(answer) if answer.outcome() == (400, "InvalidWriteOffset") => Outcome::NotDone,
            _ => outcome_of(answer, &[]),
        };
        let outcome = self.end(call, Ok(outcome));
        self.note_line(name, line, &outcome);
        outcome
    }

    /// Sends the parts of a file, each through any server: the last one first, and twice. Returns
    /// the target and the body of the request that completes it.
    fn upload_parts(&mut self, name: &str, is_large: bool, last: &str) -> Option<(String, String)> {
        let mut step = |method, target: &str, headers: Headers<'_>, body: &str| {
            let answer = self.ask(method, target, headers, body)?;
            assert_eq!(answer.status, 200, "{method} {target}: {answer:?}");
            Some(answer)
        };
        let begun = step("POST", &format!("{name}?uploads="), &[], "")?;
        let upload = format!("{name}?uploadId={}", begun.element("UploadId").unwrap());
        let [first, second] = [1, 2].map(|number| format!("{upload}&partNumber={number}"));
        let part = |number, etag: &str| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        };
        step("PUT", &second, &[], "replaced")?;
        let mut parts = part(2, step("PUT", &second, &[], last)?.header("etag").unwrap());
        if is_large {
            let source = format!("{BUCKET}/first-part");
            let copied = step("PUT", &first, &[("x-amz-copy-source", &source)], "")?;
            parts.insert_str(0, &part(1, copied.element("ETag").unwrap()));
        }
        Some((upload, format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")))
    }

    /// Repeats a conditional write as an AWS SDK does, until it is answered.
    fn insist(
        &mut self,
        method: &str,
        name: &str,
        headers: Headers<'_>,
        body: &str,
    ) -> Option<Response> {
        let invocation = uuid::Uuid::new_v4().to_string();
        let headers = [headers, &[("amz-sdk-invocation-id", &invocation)]].concat();
        (0..ATTEMPTS).find_map(|_| self.ask(method, name, &headers, body))
    }

    /// Sends a request to any server that runs. `None` if its outcome is unknown.
    fn ask(
        &mut self,
        method: &str,
        name: &str,
        headers: Headers<'_>,
        body: &str,
    ) -> Option<Response> {
        let stream = until("a server runs", || {
            let count = self.s3.as_ref()?.addresses.len();
            let chosen = self.below(count as u64) as usize;
            connect(&self.s3.as_ref()?.addresses[chosen], TIMEOUT).ok()
        });
        let request =
            Request { method, target: &format!("/{name}"), headers, body: body.as_bytes() };
        let answer = self.s3.as_ref()?.key.send(stream, request).ok()?;
        assert_ne!(answer.status, 501, "{method} {name}: {answer:?}");
        (answer.status < 500).then_some(answer)
    }
}

/// Refusals that may be about the source or about the target.
const EITHER_END: &[(u16, Outcome)] = &[(404, Outcome::NotDone), (412, Outcome::NotDone)];

/// The outcome of a call that may be refused with these statuses.
fn outcome_of(answer: Option<Response>, refusals: &[(u16, Outcome)]) -> Outcome {
    let Some(answer) = answer else { return Outcome::Unknown };
    match refusals.iter().find(|(status, _)| *status == answer.status) {
        Some((_, outcome)) => outcome.clone(),
        None if answer.status == 200 => Outcome::Done,
        None => panic!("{answer:?}"),
    }
}

fn content(text: &str) -> Content {
    Content(text.to_owned().into())
}
