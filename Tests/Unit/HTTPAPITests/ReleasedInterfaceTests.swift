import ApusService
import Foundation
import Testing

@testable import ApusHTTPAPI

/// Tests that the API still supports everything that clients of released versions use. `Released/VERSION.json` holds
/// that version's OpenAPI document without descriptions and limits.
@Suite struct ReleasedInterfaceTests {
    private static let directory = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "Released")

    @Test(arguments: [1, 2]) func releasedInterfaceIsStillSupported(version: Int) async throws {
        let released = try JSONDecoder().decode(
            JSONValue.self, from: try Data(contentsOf: Self.directory.appending(path: "\(version).json")))
        let current = try await servedOpenAPIDocument.value
        let releasedFeatures = Interface(document: released).features
        #expect(releasedFeatures.count > 2000)
        #expect(releasedFeatures.subtracting(Interface(document: current).features).sorted() == [])
    }
}

/// Lists the routes, parameters and fields of an OpenAPI document, one string each. Adding an entry is compatible;
/// removing one is a breaking change.
private struct Interface {
    let document: JSONValue

    private static let methods = ["get", "put", "post", "patch", "delete"]

    var features: Set<String> {
        var found: Set<String> = []
        for (path, operations) in members(document["paths"]) {
            for (method, operation) in members(operations) where Self.methods.contains(method) {
                let route = "\(method.uppercased()) \(path)"
                found.insert(route)
                for parameter in elements(operations["parameters"]) + elements(operation["parameters"]) {
                    found.insert("\(route) takes \(text(parameter["in"])) \(text(parameter["name"]))")
                }
                for (kind, content) in members(resolved(operation["requestBody"])?["content"]) {
                    found.insert("\(route) takes \(kind)")
                    found.formUnion(fields(content["schema"]).map { "\(route) takes \($0)" })
                }
                for (status, response) in members(operation["responses"]) where status.hasPrefix("2") {
                    found.insert("\(route) answers \(status)")
                    for (_, content) in members(resolved(response)?["content"]) {
                        found.formUnion(fields(content["schema"]).map { "\(route) answers \(status) \($0)" })
                    }
                }
            }
        }
        return found
    }

    /// Returns the path of every field in a schema. The depth is limited because some schemas are recursive.
    private func fields(_ schema: JSONValue?, at path: String = "", depth: Int = 0) -> Set<String> {
        guard depth <= 6, let schema = resolved(schema) else { return [] }
        var found: Set<String> = []
        for (name, value) in members(schema["properties"]) {
            found.insert("\(path)/\(name)")
            found.formUnion(fields(value, at: "\(path)/\(name)", depth: depth + 1))
        }
        for part in ["allOf", "anyOf", "oneOf"].flatMap({ elements(schema[$0]) }) {
            found.formUnion(fields(part, at: path, depth: depth + 1))
        }
        return found.union(fields(schema["items"], at: "\(path)/*", depth: depth + 1))
    }

    private func resolved(_ node: JSONValue?) -> JSONValue? {
        guard let reference = node?["$ref"] else { return node }
        return resolved(text(reference).dropFirst(2).split(separator: "/").reduce(document) { $0?[String($1)] })
    }

    private func members(_ value: JSONValue?) -> [String: JSONValue] {
        if case .object(let members) = value { members } else { [:] }
    }

    private func elements(_ value: JSONValue?) -> [JSONValue] {
        if case .array(let elements) = value { elements.compactMap(resolved) } else { [] }
    }

    private func text(_ value: JSONValue?) -> String { if case .string(let text) = value { text } else { "" } }
}
