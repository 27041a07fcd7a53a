// When the page is a single file, its engine runs as WebAssembly in a worker. `scripts/page` puts
// both into the page as data, because a page from file:// can fetch nothing.

/** @import { Answer, Engine } from "../protocol" */

/** @param {string} id */
function embedded(id) {
  return document.getElementById(id)?.textContent ?? "";
}

/** @returns {Promise<Engine>} */
export async function connect() {
  const source = new Blob([embedded("engine-worker")], { type: "text/javascript" });
  const worker = new Worker(URL.createObjectURL(source));
  /** @type {{ resolve: (answer: Answer) => void, reject: (error: Error) => void }[]} */
  const waiting = [];
  /** @type {Error | null} */
  let broken = null;

  /** @param {string} why */
  function fail(why) {
    broken = new Error(`this browser cannot run the engine: ${why}`);
    for (const { reject } of waiting.splice(0)) reject(broken);
  }

  worker.onerror = (event) => fail(event.message);
  worker.onmessage = ({ data }) =>
    typeof data === "string" ? waiting.shift()?.resolve(JSON.parse(data)) : fail(data.failed);
  worker.postMessage(embedded("engine-module"));
  /** @type {Engine} */
  const engine = {
    ask(request) {
      if (broken) return Promise.reject(broken);
      worker.postMessage(JSON.stringify(request));
      return new Promise((resolve, reject) => waiting.push({ resolve, reject }));
    },
  };
  for (const lesson of JSON.parse(embedded("engine-lessons"))) {
    await engine.ask({ op: "add_lesson", ...lesson });
  }
  return engine;
}
