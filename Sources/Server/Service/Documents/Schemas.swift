import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Building blocks for the JSON Schemas of the OpenAPI document. The functions are not inlined, because their hundreds
/// of calls run only once, and inlining them would slow the build.
///
/// This type is large, but it is only a namespace without state. A request's schema is declared next to its
/// route, and the schema of a hand-written response next to its writer, so that they change together.
package enum Schemas {
    @inline(never) package static func reference(toSchema name: String) -> JSONValue {
        ["$ref": .string("#/components/schemas/\(name)")]
    }

    package static let string: JSONValue = ["type": "string"]
    package static let boolean: JSONValue = ["type": "boolean"]
    package static let count: JSONValue = ["type": "integer", "minimum": 0]
    package static let number: JSONValue = ["type": "number"]
    package static let time: JSONValue = ["type": "string", "format": "date-time"]
    package static let uuid: JSONValue = ["type": "string", "format": "uuid"]
    package static let status: JSONValue = stringEnum(TaskStatus.allCases.map(\.name))
    package static let finalStatus = stringEnum(TaskStatus.allCases.filter(\.isFinal).map(\.name))

    /// The schema of a task type name. The real limit is in bytes, so `maxLength`, which counts characters, is only an
    /// upper bound.
    package static let name: JSONValue = [
        "type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.nameBytes)),
        "pattern": "^[^\\u0000-\\u001f\\u007f]+$",
    ]
    package static let errorGroup: JSONValue = ["type": "string", "pattern": "^[0-9a-fA-F]{8}$"]
    package static let retryID: JSONValue = [
        "type": "string", "pattern": "^[1-9a-f][0-9a-f]{0,15}-(0|[1-9][0-9]{0,8})$",
    ]
    package static let waitReason = stringEnum(WaitReason.allCases.map(\.name))
    package static let waitReasons = object(.init(uniqueKeysWithValues: WaitReason.allCases.map { ($0.name, count) }))
    package static let missing = described(
        array(string),
        "Nodes that did not respond or whose tasks were moving to another node. If not empty, the response may be incomplete."
    )

    package static let statusCounts = object(.init(uniqueKeysWithValues: TaskStatus.allCases.map { ($0.name, count) }))
    package static let scope = stringEnum(TokenScopes.all.names)

    @inline(never) package static func stringEnum(_ allowedValues: [String]) -> JSONValue {
        ["type": "string", "enum": .array(allowedValues.map { .string($0) })]
    }

    @inline(never) package static func array(_ itemSchema: JSONValue) -> JSONValue {
        ["type": "array", "items": itemSchema]
    }

    @inline(never) package static func nullable(_ schema: JSONValue) -> JSONValue {
        guard case .object(var members) = schema, let type = members["type"] else {
            return ["anyOf": [schema, ["type": "null"]]]
        }
        members["type"] = [type, "null"]
        if case .array(let values)? = members["enum"] { members["enum"] = .array(values + [.null]) }
        return .object(members)
    }

    @inline(never) package static func described(_ schema: JSONValue, _ description: String) -> JSONValue {
        schema.settingMember("description", to: .string(description))
    }

    /// Returns the schema of an object whose properties are all required, except for those in `optional`.
    @inline(never) package static func object(_ properties: [String: JSONValue], optional: Set<String> = [])
        -> JSONValue
    {
        let required = properties.keys.filter { !optional.contains($0) }.indexSorted()
        return [
            "type": "object", "properties": .object(properties), "required": .array(required.map { .string($0) }),
        ]
    }
}

extension JSONValue {
    /// Returns a copy of this object with `key` set to `value`. A value that is not an object is returned unchanged.
    package func settingMember(_ key: String, to value: JSONValue) -> JSONValue {
        guard case .object(var members) = self else { return self }
        members[key] = value
        return .object(members)
    }
}
