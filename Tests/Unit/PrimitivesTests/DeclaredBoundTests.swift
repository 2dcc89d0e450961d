import Foundation
import Testing

/// Scans the sources for duplicated limits. Two copies of a limit drift apart, and then one side writes what the other
/// rejects.
@Suite struct DeclaredBoundTests {
    private static let sources = URL(filePath: #filePath).deletingLastPathComponent().appending(
        path: "../../../Sources"
    )
    .standardized

    private static func sourceFiles() throws -> [(name: String, text: String)] {
        try FileManager.default.subpathsOfDirectory(atPath: sources.path).filter { $0.hasSuffix(".swift") }.sorted()
            .map { ($0, try String(contentsOf: sources.appending(path: $0), encoding: .utf8)) }
    }

    @Test func eachLimitIsDeclaredOnce() throws {
        var declarations: [String: [String]] = [:]
        // `strstr` skips most files much faster than the Unicode-aware searches below.
        for file in try Self.sourceFiles() where strstr(file.text, " Limits {") != nil {
            for part in file.text.split(separator: "\n}\n")
            where part.contains(/(?m)^(public |package )?(extension|enum) Limits \{/) {
                for match in part.matches(of: /static let (\w+)/) {
                    declarations[String(match.output.1), default: []].append(file.name)
                }
            }
        }
        #expect(declarations.count > 200)
        for (name, files) in declarations.sorted(by: { $0.key < $1.key }) {
            #expect(files.count == 1, "Limits.\(name) is declared in \(files.joined(separator: ", "))")
        }
    }

    /// An encoder cannot respect a limit that is a numeric literal in a decoder.
    @Test func decodersUseNamedLimits() throws {
        let readers = try Self.sourceFiles().filter {
            ["Core/Primitives/Bytes/", "Core/Wire/", "Server/Node/"].contains(where: $0.name.hasPrefix)
        }
        #expect(readers.count > 100)
        for file in readers {
            for match in file.text.matches(of: /upTo: [0-9][0-9_]*\b(?! \*)/) {
                #expect(Bool(false), "\(file.name): \(match.output)")
            }
        }
    }
}
