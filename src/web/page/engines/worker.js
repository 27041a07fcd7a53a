// This web worker runs the engine when the page is a single file. Its first message is the module,
// as gzip in base64; every other one is a request, which it answers.

import { load } from "./wasm.js";

/** @param {string} base64 */
async function unpack(base64) {
  const text = atob(base64);
  const packed = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) packed[at] = text.charCodeAt(at);
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip"));
  return new Response(stream).arrayBuffer();
}

/** @type {ReturnType<typeof load> | undefined} */
let engine;

onmessage = ({ data }) => {
  if (!engine) {
    engine = unpack(data).then(load);
    return;
  }
  engine
    .then((answer) => postMessage(answer(data)))
    .catch((error) => postMessage({ failed: String(error) }));
};
