import Foundation

/// The commands of a manual page, each with its expected output.
///
/// | On the page | The test |
/// | --- | --- |
/// | a `console` block | runs each command after `$ `, which continues after `\` and while a single quote is open |
/// | `echo $?` and a number | expects that exit code from the previous command |
/// | a block whose first line is `# shop/tasks.py` | writes that file |
/// | a `swift` block | compiles and runs it, and expects the text of each `// Prints "TEXT"` comment |
/// | a `text` block | ignores it |
/// | an `nginx`, `haproxy` or `vcl` block | leaves it to `Tests/Cluster/Field` |
/// | `<!-- tested by: FILE -->` or `<!-- on: MACHINE -->` before a block | leaves it to that test, or to `test_production_guide.py` |
/// | `<!-- not run: REASON -->` before a block | skips the block |
/// | `<!-- background -->` before a block | keeps its last command running until the page ends |
struct ManualPage {
    struct Step {
        /// The 1-based line number of the command on the page.
        var line: Int
        var command: String
        var output = ""
        var runsInBackground = false
        /// Whether the command is an example program, whose lines must appear exactly and in order.
        var isProgram: Bool { command.contains(/^python3 \w+\.py$|^swift-example/) }
    }

    private(set) var steps: [Step] = []
    private(set) var omissions: [String] = []

    /// Parses a page. Throws if a code block is neither runnable nor marked to be skipped.
    init(_ text: String) throws {
        var block: Block?
        var reason: Substring?
        var runsInBackground = false
        for (index, line) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated() {
            if let open = block {
                guard line.hasPrefix("```") else {
                    block?.lines.append(line)
                    continue
                }
                if let reason { omissions.append("line \(open.start): \(reason)") } else { try addSteps(open) }
                if runsInBackground { steps[steps.count - 1].runsInBackground = true }
                (block, reason, runsInBackground) = (nil, nil, false)
            } else if line.hasPrefix("```") {
                block = Block(start: index + 2, language: line.dropFirst(3))
            } else if let match = line.wholeMatch(of: /<!-- (?:not run: |(?=tested by: |on: ))(.+) -->/) {
                reason = match.output.1
            } else if line == "<!-- background -->" {
                runsInBackground = true
            }
        }
    }

    private struct Block {
        var start: Int
        var language: Substring
        var lines: [Substring] = []
    }

    private mutating func addSteps(_ block: Block) throws {
        if let name = block.lines.first?.wholeMatch(of: /# ([a-z_\/-]+\.[a-z]+)/)?.output.1 {
            addFile(name, from: block)
        } else if block.language == "swift" {
            addFile("main.swift", from: block)
            let printed = block.lines.compactMap { $0.wholeMatch(of: /\/\/ Prints "(.*)"/)?.output.1 }
            let output =
                block.lines.contains("import Testing") ? "Test run with 1 test" : printed.joined(separator: "\n")
            guard !output.isEmpty else {
                throw HarnessError("line \(block.start): a Swift example must say what it prints")
            }
            steps.append(Step(line: block.start, command: "swift-example main.swift", output: output))
        } else if block.language == "console", block.lines.first?.hasPrefix("$ ") == true {
            for (index, line) in block.lines.enumerated() {
                if index > 0, Self.continuesOnNextLine(steps[steps.count - 1].command) {
                    steps[steps.count - 1].command += "\n" + line
                } else if line.hasPrefix("$ ") {
                    steps.append(Step(line: block.start + index, command: String(line.dropFirst(2))))
                } else {
                    steps[steps.count - 1].output += line + "\n"
                }
            }
        } else if !["text", "nginx", "haproxy", "vcl"].contains(block.language) {
            throw HarnessError(
                "line \(block.start): a code block must contain `$ ` commands, name a file, or be marked `text`")
        }
    }

    private mutating func addFile(_ name: Substring, from block: Block) {
        let content = block.lines.joined(separator: "\n")
        steps.append(Step(line: block.start, command: "cat >\(name) <<'END OF FILE'\n\(content)\nEND OF FILE"))
    }

    private static func continuesOnNextLine(_ command: String) -> Bool {
        command.hasSuffix("\\") || command.count { $0 == "'" } % 2 == 1
    }
}
