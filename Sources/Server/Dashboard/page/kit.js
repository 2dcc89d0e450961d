// All that pages are made of.

export * from "./dom.js";
export * from "./json.js";
export * from "./format.js";
export * from "./api.js";
export * from "./state.js";
export * from "./parts.js";
export * from "./rows.js";
export * from "./list.js";
export * from "./sources.js";
export * from "./timerange.js";
