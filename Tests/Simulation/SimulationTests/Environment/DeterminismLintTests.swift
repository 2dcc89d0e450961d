import ApusMutator
import Foundation
import Testing

/// Checks that simulated code takes no time, ordering or randomness from any source other than the seed. Such
/// nondeterminism is not always detected at run time.
@Suite(.secondTier) struct DeterminismLintTests {
    private static let directories = [
        "Core", "IO/Journal", "Server/Service", "Server/Node",
    ]
    /// Files that are not simulated because they use real I/O or report on the real process.
    private static let exempt = [
        "Server/Node/Node.swift", "Server/Node/Monitoring/ProcessStats.swift", "IO/Journal/Volume/DiskVolume.swift",
        "Server/Service/Logging/SharedLogLevel.swift", "Server/Node/Execution/WorkFiles.swift",
        "Server/Node/History/HistoryPlatform.swift",
        "Server/Node/Execution/InFlightFile.swift",
    ]

    /// Each forbidden pattern, with the recommended alternative.
    private static let forbidden: [(pattern: String, advice: String)] = [
        (#"Task\.sleep|Task\.yield"#, "wait by `Scheduler.schedule`"),
        (#"ContinuousClock|SuspendingClock|clock_gettime|\bDate\("#, "get the time from the scheduler"),
        (
            #"SystemRandomNumberGenerator|\.random\(in:(?![^\n]*using:)|\.randomElement\(\)|\.shuffled\(\)"#,
            "draw from a `SeededGenerator`"
        ),
        (#"\bTask \{|\bTask\.detached \{|\bTask\(priority"#, "start tasks with an executor"),
        (#"DispatchQueue|pthread_create|\bThread\("#, "run on the loop"),
        (#"UUID\(\)|ProcessInfo|getpid\("#, "draw from a `SeededGenerator`"),
    ]

    @Test func simulatedCodeGetsTimeAndRandomnessOnlyFromItsPlatform() throws {
        let sources = URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
            .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent().appendingPathComponent(
                "Sources")
        var files = 0
        for directory in Self.directories {
            let root = sources.appendingPathComponent(directory)
            for path in try FileManager.default.subpathsOfDirectory(atPath: root.path) where path.hasSuffix(".swift") {
                let name = directory + "/" + path
                guard !Self.exempt.contains(name) else { continue }
                files += 1
                let text = try String(contentsOf: root.appendingPathComponent(path), encoding: .utf8)
                for finding in try Self.findings(in: text) { Issue.record("\(name): \(finding)") }
            }
        }
        #expect(files > 200)
    }

    static func findings(in text: String) throws -> [String] {
        let units = NSString(string: text)
        var findings: [String] = []
        for (pattern, advice) in forbidden {
            // Swift's `Regex` would take minutes to scan all sources in a debug build.
            let expression = try NSRegularExpression(pattern: pattern)
            for match in expression.matches(in: text, range: NSRange(location: 0, length: units.length)) {
                let line = units.lineRange(for: match.range)
                let before = units.substring(with: NSRange(line.location..<match.range.location))
                if before.contains("//") { continue }
                let code = units.substring(with: line).trimmingCharacters(in: .whitespacesAndNewlines)
                findings.append("\(code): \(advice)")
            }
        }
        return findings
    }

    @Test(arguments: [
        "try await Task.sleep(for: x)", "let now = ContinuousClock.now", "Int.random(in: 0...3)", "Task { await x() }",
        "Task.detached { }", "DispatchQueue.global()", "names.shuffled()", "let id = UUID()", "let t = Date()",
    ])
    func forbiddenCallsAreDetected(_ line: String) throws {
        #expect(try Self.findings(in: line).count == 1)
    }

    @Test(arguments: [
        "Int.random(in: 0...3, using: &random)", "// Task { }", "Task.detached(executorPreference: e) { }",
        "names.shuffled(using: &random)", "case updated(Date)",
    ])
    func allowedCallsAreNotFlagged(_ line: String) throws {
        #expect(try Self.findings(in: line).isEmpty)
    }
}
