// These are the fields of forms. Each is described once, with its first value, and reports only
// edits. So drawing never changes what was typed, and what was not touched stays exactly as it was.

/** @import { Child, Properties } from "../../page/dom.js" */
import { h } from "../../page/dom.js";
import { explain } from "../api.js";
import { redraw } from "../state.js";
import { button, icon, iconButton } from "../widgets.js";

/**
 * @param {string} label
 * @param {string | number | null | undefined} value
 * @param {(text: string) => unknown} edit If it throws, the form cannot be sent, and says why.
 * @param {Properties} [properties]
 */
export function field(label, value, edit, properties) {
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  const input = h("input", {
    ...plain,
    ...properties,
    value,
    oninput: ({ target }) => {
      try {
        edit(target.value);
        target.setCustomValidity("");
      } catch (error) {
        target.setCustomValidity(explain(error));
      }
    },
  });
  return h("label.field", {}, h("span.label", {}, label), input);
}

/**
 * @param {string} label
 * @param {[value: string | number, text: string][]} options of which the first is chosen
 * @param {(value: string) => unknown} edit
 */
export function choice(label, options, edit) {
  const items = options.map(([value, text]) => h("option", { value }, text));
  return h(
    "label.field",
    {},
    h("span.label", {}, label),
    h("select", { oninput: ({ target }) => void edit(target.value) }, items),
  );
}

/**
 * @param {string} label
 * @param {boolean} checked
 * @param {(isChecked: boolean) => unknown} edit
 */
export function tick(label, checked, edit) {
  return h(
    "label.tick",
    {},
    h("input", { type: "checkbox", checked, oninput: ({ target }) => void edit(target.checked) }),
    label,
  );
}

/**
 * @param {string} label
 * @param {string} value
 */
export function copyable(label, value) {
  const copy = async (/** @type {{ target: HTMLElement }} */ { target }) => {
    target.parentElement?.querySelector("input")?.select();
    await navigator.clipboard.writeText(value);
    target.textContent = "Copied";
  };
  return h(
    "div.fields",
    { key: label },
    field(label, value, () => {}, { readonly: true }),
    button("Copy", copy),
  );
}

/**
 * Lets the user edit, add and remove the items of a list, in place.
 * @template {object} Item
 * @param {string} noun
 * @param {Item[]} items
 * @param {Item} blank
 * @param {(item: Item) => Child} fieldsOf
 * @param {(item: Item) => string} [describe]
 */
export function listEditor(noun, items, blank, fieldsOf, describe) {
  /** @type {Map<Item, { key: number, fields: Child }>} */
  const rows = new Map();
  const row = (/** @type {Item} */ item, /** @type {number} */ place) => {
    const { key, fields } = rows.get(item) ?? { key: rows.size, fields: fieldsOf(item) };
    rows.set(item, { key, fields });
    const remove = () => {
      items.splice(place, 1);
      redraw();
    };
    return h(
      "div.item",
      { key },
      h("div.fields", {}, fields),
      iconButton("close", `Remove ${noun} ${place + 1}`, remove),
      describe && h("small", {}, describe(item)),
    );
  };
  const add = (/** @type {{ currentTarget: Element }} */ { currentTarget }) => {
    items.push(structuredClone(blank));
    redraw();
    currentTarget.previousElementSibling?.querySelector("input")?.focus();
  };
  return () =>
    h(
      "div.items",
      {},
      items.map(row),
      button([icon("add"), `Add ${noun}`], add, { class: "plain" }),
    );
}

/** @param {import("../protocol.js").Tags} tags */
export function tagEditor(tags) {
  const entries = Object.entries(tags);
  const view = listEditor("tag", entries, ["", ""], (tag) => [
    field("Key", tag[0], (text) => (tag[0] = text), { required: true }),
    field("Value", tag[1], (text) => (tag[1] = text)),
  ]);
  const result = () => {
    if (new Map(entries).size < entries.length) throw new Error("Two tags have the same key.");
    return Object.fromEntries(entries);
  };
  return { view, result };
}
