import Foundation
import Testing

@testable import ApusClientCommands

@Suite struct OutputTests {
    private let terminal = Terminal(usesColor: true, isInteractive: true)

    @Test func controlCharactersAreEscaped() {
        let line = renderForTerminal("a\u{1B}[2J\u{9B}\r\n\u{202E}\u{2066}\u{7F}é日")
        #expect(line == #"a\u{1b}[2J\u{9b}\u{d}\n\u{202e}\u{2066}\u{7f}é日"#)
        #expect(renderForTerminal(line) == line)
    }

    @Test func onlyProgramGeneratedColorCodesAreLeftUnescaped() {
        let painted = terminal.colorize("\u{1B}[32mok\u{600}", .red)
        #expect(renderForTerminal(escapeControlCharacters(painted)) == "\u{1B}[31m\\u{1b}[32mok\u{600}\u{1B}[0m")
    }

    @Test func lineBreakInCellDoesNotBreakTableLayout() {
        let table = TextTable(columns: [.init(title: "a"), .init(title: "b")], rows: [["x\r\ny", "1"], ["z", "2"]])
        #expect(table.renderLines(width: nil, terminal: terminal).dropFirst() == [#"x\u{d}\ny  1"#, "z          2"])
    }

    @Test func escapedJSONHasTheSameValue() throws {
        let json = escapeControlCharacters(json: "[\r\n\t\"\u{9B}\u{202E}\u{7F}é\\u001b\"]")
        #expect(json == "[ \n\t" + #""\u009b\u202e\u007fé\u001b"]"#)
        #expect(try JSONDecoder().decode([String].self, from: Data(json.utf8)) == ["\u{9B}\u{202E}\u{7F}é\u{1B}"])
    }

    /// Each way to write without escaping, with the files that may use it.
    @Test(
        arguments: [
            (
                #"\b(print|debugPrint|dump|puts|fputs|putchar|fwrite|v?[fd]?printf|perror)\(|\b(stdout|stderr)\b(?!`)"#,
                []
            ),
            (#"\.standard(Output|Error)\b"#, ["Output.swift"]),
            (#"\b(write|FileHandle)\((fileDescriptor: )?(STD(OUT|ERR)_FILENO|[12]\b)"#, ["AlternateScreen.swift"]),
            (#"\bwriteAll\("#, ["Output.swift", "StandardError.swift"]),
            (#"StandardError(\.shared)?\.write\b"#, ["Output.swift", "NodeLog.swift"]),
            (
                #"\bwriteUnescapedOutput\("#,
                ["Output.swift", "AlternateScreen.swift", "StatusWatch.swift", "LogsCommand.swift"]
            ),
            (#"\brawOutput\b"#, ["Output.swift", "FileCommands.swift", "BackupDestination.swift"]),
            (#"\bCleanExit\b|exit\(withError"#, ["ApusCommand.swift"]),
        ] as [(String, Set<String>)])
    func noCommandBypassesTheEscaping(pattern: String, allowed: Set<String>) throws {
        let expression = try NSRegularExpression(pattern: pattern)
        let users = try Self.sources.get().filter { _, text in
            expression.firstMatch(in: text, range: NSRange(location: 0, length: text.utf16.count)) != nil
        }
        #expect(
            Set(users.map(\.name)) == allowed,
            "print with `printOutput` or `printToStandardError`, which escape control characters")
    }

    private static let sources = Result {
        try ["CLI/ClientCommands", "CLI/NodeCommand"].flatMap { target in
            let directory = URL(filePath: #filePath).deletingLastPathComponent().appending(
                path: "../../../Sources/\(target)")
            return try FileManager.default.subpathsOfDirectory(atPath: directory.standardized.path).filter {
                $0.hasSuffix(".swift")
            }
            .map { directory.appending(path: $0) }
            .map { (name: $0.lastPathComponent, text: try String(contentsOf: $0, encoding: .utf8)) }
        }
    }
}
