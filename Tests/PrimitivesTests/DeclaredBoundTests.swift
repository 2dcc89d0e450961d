import Foundation
import Testing

/// A bound that is declared twice comes to have two values, and one side writes what the other refuses.
@Suite struct DeclaredBoundTests {
    private static let sources = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "../../Sources")
        .standardized

    private static func files() throws -> [(name: String, text: String)] {
        try FileManager.default.subpathsOfDirectory(atPath: sources.path).filter { $0.hasSuffix(".swift") }.sorted()
            .map { ($0, try String(contentsOf: sources.appending(path: $0), encoding: .utf8)) }
    }

    @Test func eachLimitHasOneName() throws {
        var places: [String: [String]] = [:]
        for file in try Self.files() {
            for part in file.text.split(separator: "\n}\n")
            where part.contains(/(?m)^(public |package )?(extension|enum) Limits \{/) {
                for match in part.matches(of: /static let (\w+)/) {
                    places[String(match.output.1), default: []].append(file.name)
                }
            }
        }
        #expect(places.count > 200)
        for (name, files) in places.sorted(by: { $0.key < $1.key }) {
            #expect(files.count == 1, "Limits.\(name) is declared in \(files.joined(separator: ", "))")
        }
    }

    /// Writers cannot know a number that stands in a reader.
    @Test func readersNameTheirBounds() throws {
        let readers = try Self.files().filter { $0.name.hasPrefix("Core/Wire/") || $0.name.hasPrefix("Server/Node/") }
        #expect(readers.count > 100)
        for file in readers {
            for match in file.text.matches(of: /upTo: [0-9][0-9_]*\b(?! \*)/) {
                #expect(Bool(false), "\(file.name): \(match.output)")
            }
        }
    }
}
