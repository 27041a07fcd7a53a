// Views describe elements as values, and `render` makes the document agree with them. Elements that
// stay are kept, so focus, scrolling and a click in progress survive. Text is never parsed as HTML.

/** @typedef {string | number | boolean | null | undefined | ((event: any) => unknown)} Property */
/** @typedef {Record<string, Property>} Properties */
/** @typedef {{ tag: string, properties: Properties, children: (Shape | string)[] }} Shape */
/** @typedef {Shape | string | number | false | null | undefined | Child[]} Child */

const SVG = "http://www.w3.org/2000/svg";

/** @type {WeakMap<Node, Shape>} */
const drawn = new WeakMap();

/**
 * Describes an element. `onclick` and the like are handlers, `--name` is a CSS variable, and `key`
 * tells siblings apart that come and go.
 * @param {string} tag with classes, as in `button.primary`
 * @param {Properties} [properties]
 * @param {Child[]} children
 * @returns {Shape}
 */
export function h(tag, properties = {}, ...children) {
  const [name = tag, ...classes] = tag.split(".");
  if (classes.length > 0) {
    properties = { ...properties, class: [...classes, properties.class || []].flat().join(" ") };
  }
  return { tag: name, properties, children: flatten(children) };
}

/**
 * Joins the names whose value is true into a `class` attribute.
 * @param {Record<string, unknown>} names
 */
export function classes(names) {
  return Object.keys(names)
    .filter((name) => names[name])
    .join(" ");
}

/**
 * Returns the element of index.html that has this id.
 * @param {string} id
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no #${id}`);
  return element;
}

/**
 * Makes these the children of `parent`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  reconcile(parent, flatten(children));
}

/**
 * @param {Child} child
 * @returns {(Shape | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === false || child == null || child === "") return [];
  return [typeof child === "number" ? String(child) : child];
}

/** @param {Shape | string | undefined} shape */
function identity(shape) {
  return typeof shape === "object" ? `${shape.tag} ${shape.properties.key ?? ""}` : "";
}

/**
 * @param {Element} parent
 * @param {(Shape | string)[]} shapes
 */
function reconcile(parent, shapes) {
  const old = Map.groupBy(parent.childNodes, (node) => identity(drawn.get(node)));
  const nodes = shapes.map((shape) => update(parent, old.get(identity(shape))?.shift(), shape));
  for (const node of [...old.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {Element} parent
 * @param {ChildNode | undefined} node
 * @param {Shape | string} shape
 * @returns {ChildNode}
 */
function update(parent, node, shape) {
  if (typeof shape === "string") {
    if (!node) return document.createTextNode(shape);
    if (node.nodeValue !== shape) node.nodeValue = shape;
    return node;
  }
  const element = /** @type {HTMLElement | undefined} */ (node) ?? create(parent, shape.tag);
  const before = drawn.get(element)?.properties ?? {};
  drawn.set(element, shape);
  reconcile(element, shape.children);
  for (const name of Object.keys({ ...before, ...shape.properties })) {
    if (before[name] !== shape.properties[name]) set(element, name, shape.properties[name]);
  }
  return element;
}

/**
 * @param {Element} parent
 * @param {string} tag
 */
function create(parent, tag) {
  return tag === "svg" || parent.namespaceURI === SVG
    ? document.createElementNS(SVG, tag)
    : document.createElement(tag);
}

/**
 * @param {HTMLElement | SVGElement} element
 * @param {string} name
 * @param {Property} value
 */
function set(element, name, value) {
  if (name === "key") return;
  if (name.startsWith("on")) Reflect.set(element, name, value || null);
  else if (name === "value") Reflect.set(element, name, value ?? "");
  else if (name.startsWith("--")) element.style.setProperty(name, String(value ?? ""));
  else if (name.startsWith("aria-") && value != null) element.setAttribute(name, String(value));
  else if (value === false || value == null) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : String(value));
}
