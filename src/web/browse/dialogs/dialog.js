// Shows a form in a modal dialog. If its action fails, the dialog stays open with what was typed.

/** @import { Child } from "../../page/dom.js" */
import { h, render } from "../../page/dom.js";
import { explain } from "../api.js";
import { events, redraw, refresh } from "../state.js";
import { visible } from "../text.js";
import { button, sentence } from "../widgets.js";

/**
 * @typedef {object} Form
 * @property {string} title
 * @property {(Child | (() => Child))[]} body A function describes a part that changes.
 * @property {string} [action] Without this label of the main button, the dialog only informs.
 * @property {boolean} [isDangerous] If so, the focus begins on Cancel.
 * @property {(signal: AbortSignal) => Promise<unknown>} [run] With `false`, it keeps the dialog open.
 */

/**
 * Returns whether the action was carried out.
 * @param {Form} form
 * @returns {Promise<boolean>}
 */
export function ask({ title, body, action, isDangerous, run }) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  const life = new AbortController();
  let [isRunning, fault] = [false, ""];

  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isRunning || !action) return;
    [isRunning, fault] = [true, ""];
    draw();
    try {
      if ((await run?.(life.signal)) !== false) dialog.close("done");
    } catch (error) {
      fault = explain(error);
    }
    isRunning = false;
    draw();
    refresh();
  };
  const draw = () => {
    const buttons = h(
      "div.row",
      {},
      // A request that has been sent cannot be taken back.
      button(isRunning ? "Stop" : action ? "Cancel" : "Close", () => dialog.close(), {
        key: "close",
        autofocus: isDangerous,
      }),
      action &&
        h(
          "button",
          { class: isDangerous ? "danger" : "primary", "aria-disabled": isRunning },
          action,
        ),
    );
    render(
      dialog,
      h(
        "form.stack",
        { onsubmit, oninput: draw },
        h("h2", {}, visible(title)),
        body.map((part) => (typeof part === "function" ? part() : part)),
        h(
          "footer.stack",
          {},
          h("div.violated", { role: "alert" }, fault && sentence(fault)),
          buttons,
        ),
      ),
    );
  };

  events.addEventListener("redraw", draw, { signal: life.signal });
  draw();
  dialog.ariaLabel = visible(title);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      life.abort();
      dialog.remove();
      redraw();
      resolve(dialog.returnValue === "done");
    };
  });
}
