import Foundation
import Testing

/// Checks that the imports of each target follow the layers, which are the directories of `Sources`.
@Suite struct LayerTests {
    private static let sources = URL(filePath: #filePath).deletingLastPathComponent().appending(
        path: "../../../Sources"
    )
    .standardized

    /// The directories of `Sources` from which the files in each directory may import.
    private static let allowedImports: [String: [String]] = [
        "Core": ["Core"],
        "IO": ["C", "Core", "IO"],
        "Server": ["C", "Core", "IO", "Server"],
        "CLI": ["C", "Core", "IO", "Server", "CLI"],
        "Clients/swift/Apus": [],
        "Clients/swift/ApusTesting": ["Apus"],
        "Clients/swift/ApusNode": ["Apus", "Core", "IO", "Server"],
    ]

    @Test(arguments: allowedImports.keys.sorted()) func importsFollowTheLayers(_ directory: String) throws {
        let allowed = try (Self.allowedImports[directory] ?? []).flatMap(modules)
        for (file, module) in try imports(in: directory) where module.hasPrefix("Apus") {
            #expect(allowed.contains(module), "\(directory)/\(file) imports \(module)")
        }
    }

    /// The HTTP and SQS APIs reach the node only through the protocols of `Service`, and client commands only over HTTP.
    @Test(arguments: ["Server/HTTPAPI", "Server/SQS", "Server/Service", "Server/TaskHandlers", "CLI/ClientCommands"])
    func doesNotImportTheNode(_ directory: String) throws {
        #expect(try imports(in: directory).filter { $0.module == "ApusNodeCore" }.isEmpty)
    }

    @Test func everyDirectoryHasALayer() throws {
        let covered = Self.allowedImports.keys.compactMap { $0.split(separator: "/").first }.map(String.init)
        let withoutSwift = ["Apus", "C"]
        #expect(
            Set(try FileManager.default.contentsOfDirectory(atPath: Self.sources.path)) == Set(covered + withoutSwift))
    }

    private func modules(in layer: String) throws -> [String] {
        if layer == "Apus" { return ["Apus"] }
        return try FileManager.default.contentsOfDirectory(atPath: Self.sources.appending(path: layer).path).map {
            layer == "C" ? "ApusC\($0)" : $0 == "Node" ? "ApusNodeCore" : "Apus\($0)"
        }
    }

    private func imports(in directory: String) throws -> [(file: String, module: String)] {
        let root = Self.sources.appending(path: directory)
        let files = try FileManager.default.subpathsOfDirectory(atPath: root.path).filter { $0.hasSuffix(".swift") }
        try #require(!files.isEmpty)
        var found: [(file: String, module: String)] = []
        for file in files {
            let lines = try String(contentsOf: root.appending(path: file), encoding: .utf8).split(separator: "\n")
            for line in lines.prefix(while: { !$0.hasSuffix("{") }) {
                let words: [Substring] = line.split(separator: " ")
                guard words.count >= 2, !words[0].hasPrefix("//"), words[words.count - 2] == "import" else { continue }
                found.append((file, String(words[words.count - 1])))
            }
        }
        return found
    }
}
