// Re-exports the modules that views are built from.

export * from "./dom.js";
export * from "./json.js";
export * from "./format.js";
export * from "./api.js";
export * from "./names.js";
export * from "./state.js";
export * from "./components.js";
export * from "./table.js";
export * from "./list.js";
export * from "./sources.js";
export * from "./timerange.js";
export * from "./filters.js";
