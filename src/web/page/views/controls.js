// The views share these buttons, icons and fields.

/** @import { Child, Properties } from "../dom.js" */
import { h } from "../dom.js";
import { decide } from "../selection.js";
import { allows } from "../state.js";

const ICONS = {
  play: "M8 5v14l11-7z",
  pause: "M8 5v14M16 5v14",
  back: "M15 6l-6 6 6 6",
  on: "M9 6l6 6-6 6",
  farBack: "M12 6l-6 6 6 6M19 6l-6 6 6 6",
  farOn: "M12 6l6 6-6 6M5 6l6 6-6 6",
  close: "M6 6l12 12M18 6L6 18",
  check: "M5 13l4 4 10-10",
  crash: "M13 3L5 14h6l-1 7 8-11h-6z",
  recover: "M5 12a7 7 0 1 0 2.5-5.4M5 4v4h4",
  write: "M4 20l1-4L16 5l3 3L8 19z",
  split: "M12 3v3M12 10.5v3M12 18v3M8 9l-4 3 4 3M16 9l4 3-4 3",
  heal: "M4 9l4 3-4 3M20 9l-4 3 4 3M8 12h8",
  add: "M12 5v14M5 12h14",
  share: "M12 15V4M8 8l4-4 4 4M5 13v7h14v-7",
  theme: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16v16M12 8h4M12 12h6M12 16h4",
  help: "M9 9a3 3 0 1 1 4.5 2.6c-1 .6-1.5 1.2-1.5 2.4M12 18v.1",
  up: "M6 15l6-6 6 6",
  down: "M6 9l6 6 6-6",
};

/** @typedef {keyof typeof ICONS} Icon */

/** @param {Icon} name */
export function icon(name) {
  return h(
    "svg.icon",
    { viewBox: "0 0 24 24", "aria-hidden": true },
    h("path", { d: ICONS[name] }),
  );
}

/**
 * @param {Child} label
 * @param {(event: Event) => unknown} onclick
 * @param {Properties} [properties]
 */
export function button(label, onclick, properties) {
  return h("button", { type: "button", onclick, ...properties }, label);
}

/**
 * @param {Icon} name
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {Properties} [properties]
 */
export function iconButton(name, label, onclick, properties) {
  const described = { class: "round", "aria-label": label, title: label, ...properties };
  return button(icon(name), onclick, described);
}

/**
 * Returns a button that runs a line of the scenario language. It is left out where that is not
 * allowed.
 * @param {Child} label
 * @param {string} line
 * @param {Properties} [properties]
 */
export function orderButton(label, line, properties) {
  const keyword = line.replace(/^(& )?(at \d+ )?/, "").split(" ")[0] ?? "";
  return allows(keyword) && button(label, () => decide(line), { title: line, ...properties });
}

/**
 * Buttons with a label in front; nothing if none of them is there.
 * @param {string} label
 * @param {Child[]} buttons
 */
export function choices(label, ...buttons) {
  return (
    buttons.some(Boolean) &&
    h(
      "div.choices",
      { role: "group", "aria-label": label },
      h("span.label", {}, label),
      h("div.row", {}, buttons),
    )
  );
}

/**
 * @param {string} label
 * @param {Child} control
 */
export function field(label, control) {
  return h("label.field", {}, h("span.label", {}, label), control);
}

/**
 * Renders a list of names with their values.
 * @param {([string, Child] | false | null)[]} rows
 */
export function facts(rows) {
  return h(
    "dl.facts",
    {},
    rows.map((row) => row && [h("dt", {}, row[0]), h("dd", {}, row[1])]),
  );
}

/**
 * The properties of a form that is handled here, and sent nowhere.
 * @param {(value: (name: string) => string, button: string) => unknown} handle
 */
export function submits(handle) {
  return {
    onsubmit(/** @type {SubmitEvent} */ event) {
      event.preventDefault();
      const data = new FormData(/** @type {HTMLFormElement} */ (event.target));
      handle((name) => data.getAll(name).join(), event.submitter?.getAttribute("name") ?? "");
    },
  };
}

/**
 * A button that asks for a file of this computer.
 * @param {string} label
 * @param {(file: File) => unknown} take
 */
export function fileButton(label, take) {
  return button(label, () => {
    const input = Object.assign(document.createElement("input"), { type: "file" });
    input.onchange = () => input.files?.[0] && take(input.files[0]);
    input.click();
  });
}

/**
 * Makes a part of a picture a button.
 * @param {string} [label] if its text is not enough
 */
export function pressable(label) {
  return {
    role: "button",
    tabindex: 0,
    "aria-label": label,
    onkeydown(/** @type {KeyboardEvent} */ event) {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      event.currentTarget?.dispatchEvent(new MouseEvent("click"));
    },
  };
}
