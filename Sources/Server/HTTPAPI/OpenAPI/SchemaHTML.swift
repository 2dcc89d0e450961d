import ApusPrimitives
import ApusService

/// Renders JSON schemas for `/docs`.
enum SchemaHTML {
    /// Returns an HTML table of the schema's fields, or the schema's type if it has no fields.
    static func fieldTable(of schema: JSONValue) -> String {
        let rows = fieldTableRows(of: schema, fieldNamePrefix: "")
        return rows.isEmpty ? "<p>\(typeDescription(of: schema))</p>\n" : HTML.renderTable(rows: rows)
    }

    /// Returns one table row per field of the schema. The fields of a nested object get their own rows, with dotted
    /// names. References to named schemas are rendered as links and not expanded, so the recursion always ends.
    private static func fieldTableRows(of schema: JSONValue, fieldNamePrefix: String) -> [[String]] {
        if let items = schema["items"], !fieldNamePrefix.isEmpty {
            return fieldTableRows(of: items, fieldNamePrefix: fieldNamePrefix.dropLast() + "[].")
        }
        guard case .object(let properties) = schema["properties"] else {
            guard case .array(let choices) = schema["anyOf"] ?? schema["oneOf"] else { return [] }
            return choices.flatMap { fieldTableRows(of: $0, fieldNamePrefix: fieldNamePrefix) }
        }
        let required: Set<JSONValue> = if case .array(let names) = schema["required"] { Set(names) } else { [] }
        let parent = fieldNamePrefix.isEmpty ? "" : "<small>\(HTML.escaped(fieldNamePrefix))</small><wbr>"
        return properties.indexSorted { $0.key < $1.key }.flatMap { name, property -> [[String]] in
            let description =
                if case .string(let text) = property["description"] { HTML.renderDescription(text) } else { "" }
            let mark = required.contains(.string(name)) ? " <small>required</small>" : ""
            let row = [
                "\(parent)<code>\(HTML.escaped(name))</code>\(mark)", typeDescription(of: property), description,
            ]
            return [row] + fieldTableRows(of: property, fieldNamePrefix: "\(fieldNamePrefix)\(name).")
        }
    }

    /// Describes the schema's type in HTML, for example as `integer, 1 to 10`.
    static func typeDescription(of schema: JSONValue) -> String {
        if case .string(let reference) = schema["$ref"] {
            return link(toSchemaNamed: String(reference.split(separator: "/").last ?? ""))
        }
        for key in ["anyOf", "oneOf"] {
            if schema["type"] == nil, case .array(let choices) = schema[key] {
                return choices.map(typeDescription).joined(separator: " or ")
            }
        }
        if case .array(let values) = schema["enum"] {
            return values.map { "<code>\(renderValue($0))</code>" }.joined(separator: ", ")
        }
        if let items = schema["items"] { return "array of \(typeDescription(of: items))" }
        var name = (schema["format"] ?? schema["type"]).map(renderValue) ?? "any JSON"
        if let minimum = schema["minimum"], let maximum = schema["maximum"] {
            name += ", \(renderValue(minimum)) to \(renderValue(maximum))"
        }
        return name + (schema["default"].map { ", default \(renderValue($0))" } ?? "")
    }

    static func link(toSchemaNamed schema: String) -> String { "<a href=\"#schema-\(schema)\">\(schema)</a>" }

    private static func renderValue(_ value: JSONValue) -> String {
        switch value {
        case .string(let text): HTML.escaped(text)
        case .array(let values): values.map(renderValue).joined(separator: " or ")
        default: HTML.escaped(String(decoding: JSONWriter.encodedBytes(of: value), as: UTF8.self))
        }
    }
}

enum HTML {
    /// Renders an HTML table. The cells must already be escaped HTML.
    static func renderTable(rows: [[String]]) -> String {
        "<table>\n" + rows.map { "<tr><td>\($0.joined(separator: "</td><td>"))</td></tr>\n" }.joined() + "</table>\n"
    }

    /// Escapes a description, and renders the text between backticks as code.
    static func renderDescription(_ text: String) -> String {
        escaped(text).split(separator: "`", omittingEmptySubsequences: false).enumerated().map { index, part in
            index.isMultiple(of: 2) ? String(part) : "<code>\(part)</code>"
        }.joined()
    }

    static func escaped(_ text: String) -> String {
        text.reduce(into: "") { html, character in
            switch character {
            case "&": html += "&amp;"
            case "<": html += "&lt;"
            case ">": html += "&gt;"
            case "\"": html += "&quot;"
            default: html.append(character)
            }
        }
    }
}
