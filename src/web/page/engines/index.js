// The engine runs the cluster that the page shows. This module reaches it over HTTP, when
// `jangada web` serves the page. In the single file, `scripts/page` puts single-file.js in the
// place of this module.

/** @import { Answer, Engine } from "../protocol" */

/** @returns {Promise<Engine>} */
export async function connect() {
  // The server keeps a run for each name.
  const address = `engine/${crypto.getRandomValues(new Uint32Array(2)).join("-")}`;

  /**
   * @param {string} body
   * @returns {Promise<Answer>}
   */
  async function post(body) {
    const response = await fetch(address, { method: "POST", body });
    return response.ok ? response.json() : { error: (await response.text()).trim() };
  }

  /** @type {Promise<unknown>} */
  let last = Promise.resolve();
  return {
    ask(request) {
      const body = JSON.stringify(request);
      const answer = last.then(() => post(body));
      last = answer.catch(() => {});
      return answer;
    },
  };
}
