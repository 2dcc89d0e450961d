// Elements without markup in strings: what users wrote gets into the page only as text.

const SVG = "http://www.w3.org/2000/svg";

// `h("p.second.small", {title}, "text")`; the properties can be left out. `key`: what an element stands for, for `show`.
export const h = (tag, ...rest) => make(tag, (name) => document.createElement(name), rest);
export const svg = (tag, ...rest) => make(tag, (name) => document.createElementNS(SVG, name), rest);

const absent = (value) => value === null || value === undefined || typeof value === "boolean";
const nodes = (children) =>
  children.flat(Infinity).filter((child) => !absent(child)).map((child) =>
    child instanceof Node ? child : new Text(child)
  );

function make(tag, create, rest) {
  const [name, ...classes] = tag.split("."),
    element = create(name),
    props = rest[0]?.constructor === Object ? rest.shift() : {};
  if (name === "button") element.type = "button";
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [key, value] of Object.entries(props)) {
    if (key === "on") listen(element, value);
    else if (key === "key" || key === "item") element[key] = value;
    // The policy allows styles that a script sets, and no style attributes.
    else if (key === "style") {
      for (const [style, text] of Object.entries(value)) element.style.setProperty(style, text);
    } else if (value === true || !absent(value)) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...nodes(rest));
  return element;
}

function listen(element, handlers) {
  for (const type in element.handlers) element[`on${type}`] = null;
  for (const type in handlers) element[`on${type}`] = handlers[type];
  element.handlers = handlers;
}

// Makes the children of `parent` look like these. An element stays where its like was, and only what differs is written: so the
// focus, selected text and movements go on.
export function show(parent, ...children) {
  const fresh = nodes(children), keys = new Set(fresh.map((node) => node.key));
  for (const old of [...parent.childNodes]) if (!keys.has(old.key)) old.remove();
  let place = parent.firstChild;
  const drop = () => {
    const next = place.nextSibling;
    place.remove();
    place = next;
  };
  for (const node of fresh) {
    let same = place;
    while (same && (same.nodeName !== node.nodeName || same.key !== node.key)) same = same.nextSibling;
    if (same && node.key === undefined) { while (place !== same) drop(); }
    if (same === place && same) place = same.nextSibling;
    else parent.insertBefore(same ?? node, place);
    if (same) match(same, node);
  }
  while (place) drop();
}

// What the reader changes, and `show` leaves alone; and the styles, which it sets by script.
const own = ["open", "tabindex", "style"];

function match(old, now) {
  // A busy button stands still until its work is done.
  if (old === now || old.ariaBusy) return;
  if (old instanceof Text) {
    if (old.data !== now.data) old.data = now.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (!now.hasAttribute(name) && !own.includes(name)) old.removeAttribute(name);
  }
  for (const { name, value } of now.attributes) {
    if (old.getAttribute(name) !== value && !own.includes(name)) old.setAttribute(name, value);
  }
  if (old.style.cssText !== now.style.cssText) old.style.cssText = now.style.cssText;
  listen(old, now.handlers);
  old.item = now.item;
  show(old, ...now.childNodes);
}
