// DOM construction and patching. No HTML is parsed from strings, so user data can only appear as text.

const SVG = "http://www.w3.org/2000/svg";

// Creates an element: `h("p.second.small", {title}, "text")`. The properties are optional. `key` identifies the element
// across calls to `render`.
export const h = (tag, ...rest) => buildElement(tag, (name) => document.createElement(name), rest);
export const svg = (tag, ...rest) => buildElement(tag, (name) => document.createElementNS(SVG, name), rest);

const isAbsent = (value) => value === null || value === undefined || typeof value === "boolean";
const toNodes = (children) =>
  children.flat(Infinity).filter((child) => !isAbsent(child)).map((child) =>
    child instanceof Node ? child : new Text(child)
  );

function buildElement(tag, create, rest) {
  const [name, ...classes] = tag.split("."),
    element = create(name),
    props = rest[0]?.constructor === Object ? rest.shift() : {};
  if (name === "button") element.type = "button";
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [key, value] of Object.entries(props)) {
    if (key === "on") setHandlers(element, value);
    else if (key === "key" || key === "item") element[key] = value;
    // The content security policy allows styles set from scripts, but not style attributes.
    else if (key === "style") {
      for (const [style, text] of Object.entries(value)) element.style.setProperty(style, text);
    } else if (value === true || !isAbsent(value)) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...toNodes(rest));
  return element;
}

function setHandlers(element, handlers) {
  for (const type in element.handlers) element[`on${type}`] = null;
  for (const type in handlers) element[`on${type}`] = handlers[type];
  element.handlers = handlers;
}

// Updates the children of `parent` to match `children`. Matching elements are reused and only differences are written,
// which preserves focus, text selection and running animations.
export function render(parent, ...children) {
  const fresh = toNodes(children), keys = new Set(fresh.map((node) => node.key));
  for (const old of [...parent.childNodes]) if (!keys.has(old.key)) old.remove();
  let cursor = parent.firstChild;
  const removeAtCursor = () => {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  };
  for (const node of fresh) {
    let existing = cursor;
    while (existing && (existing.nodeName !== node.nodeName || existing.key !== node.key)) {
      existing = existing.nextSibling;
    }
    if (existing && node.key === undefined) { while (cursor !== existing) removeAtCursor(); }
    if (existing === cursor && existing) cursor = existing.nextSibling;
    else parent.insertBefore(existing ?? node, cursor);
    if (existing) patch(existing, node);
  }
  while (cursor) removeAtCursor();
}

// Attributes that `patch` does not copy: the user changes `open` and `tabindex`, and styles must be set from scripts.
const preservedAttributes = ["open", "tabindex", "style"];

function patch(old, fresh) {
  // A busy button is left unchanged until its action finishes.
  if (old === fresh || old.ariaBusy) return;
  if (old instanceof Text) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !preservedAttributes.includes(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value && !preservedAttributes.includes(name)) old.setAttribute(name, value);
  }
  if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText;
  setHandlers(old, fresh.handlers);
  old.item = fresh.item;
  render(old, ...fresh.childNodes);
}
