// This module hosts the engine (worker.rs) in WebAssembly. It provides only a part of WASI:
// standard input and output, a clock and random bytes. So the engine cannot reach any file.

const SUCCESS = 0;
const BAD_DESCRIPTOR = 8;
const NOT_SUPPORTED = 52;
const STANDARD_OUTPUT = 1;

const ENDED = JSON.stringify({
  error:
    "the engine has ended, perhaps because the run needs more than its memory: reload the page",
});

/**
 * Returns a function that answers a request, both in JSON.
 *
 * @param {BufferSource} bytes
 * @returns {Promise<(request: string) => string>}
 */
export async function load(bytes) {
  const module = await WebAssembly.compile(bytes);
  let engine = start(module);
  return (request) => {
    let { text, ended } = engine(request);
    if (!ended) return text;
    // A panic ends an instance. Its last output makes the next one open the same run again.
    engine = start(module);
    if (text === "") return ENDED;
    ({ text, ended } = engine(text));
    if (!ended) return text;
    engine = start(module);
    return ENDED;
  };
}

/**
 * @param {WebAssembly.Module} module
 * @returns {(request: string) => { text: string, ended: boolean }}
 */
function start(module) {
  let input = new Uint8Array();
  let output = "";
  const decoder = new TextDecoder();

  const memory = () => /** @type {WebAssembly.Memory} */ (instance.exports.memory).buffer;
  /** @type {(address: number, value: number) => number} */
  const give = (address, value) => {
    new DataView(memory()).setUint32(address, value, true);
    return SUCCESS;
  };
  /** @type {(address: number, count: number) => Uint8Array[]} */
  const buffers = (address, count) => {
    const list = new Uint32Array(memory(), address, 2 * count);
    return Array.from(
      { length: count },
      (_, at) => new Uint8Array(memory(), list[2 * at], list[2 * at + 1]),
    );
  };

  /** @type {Record<string, (...numbers: number[]) => number>} */
  const system = {
    fd_read(_, list, count, result) {
      const before = input.length;
      for (const buffer of buffers(list, count)) {
        buffer.set(input.subarray(0, buffer.length));
        input = input.subarray(buffer.length);
      }
      return give(result, before - input.length);
    },
    fd_write(descriptor, list, count, result) {
      let written = 0;
      for (const buffer of buffers(list, count)) {
        if (descriptor === STANDARD_OUTPUT) output += decoder.decode(buffer, { stream: true });
        written += buffer.length;
      }
      return give(result, written);
    },
    clock_time_get(_, __, result) {
      new DataView(memory()).setBigUint64(
        result,
        BigInt(Math.round(performance.now() * 1e6)),
        true,
      );
      return SUCCESS;
    },
    random_get(address, length) {
      crypto.getRandomValues(new Uint8Array(memory(), address, length));
      return SUCCESS;
    },
    environ_sizes_get: (count, size) => give(count, 0) || give(size, 0),
    fd_prestat_get: () => BAD_DESCRIPTOR,
  };
  const imports = WebAssembly.Module.imports(module).map(({ name }) => [
    name,
    system[name] ?? (() => NOT_SUPPORTED),
  ]);
  const instance = new WebAssembly.Instance(module, {
    wasi_snapshot_preview1: Object.fromEntries(imports),
  });
  const answer = /** @type {() => void} */ (instance.exports.jangada_answer);

  return (request) => {
    [input, output] = [new TextEncoder().encode(request), ""];
    try {
      answer();
      return { text: output, ended: false };
    } catch {
      return { text: output, ended: true };
    }
  };
}
