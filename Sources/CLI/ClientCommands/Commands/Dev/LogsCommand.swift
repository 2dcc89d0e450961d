import ArgumentParser
import Foundation

struct LogsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(commandName: "logs", abstract: "Show the log of a local node.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @Flag(name: [.customShort("f"), .long], help: "Keep printing new lines as they are written.")
    var follow = false

    @Option(name: [.customShort("n"), .long], help: "Number of lines to show from the end of the log.")
    var lines = 100

    func run() throws {
        let home = LocalClusterDirectory()
        let log = home.logFile(of: try home.requireNode(number: index.number, in: home.requireState()))
        guard lines >= 0 else { throw CommandFailure("--lines: invalid value `\(lines)`; expected 0 or more") }
        guard FileManager.default.fileExists(atPath: log) else {
            throw CommandFailure("log file \(log) does not exist yet")
        }
        // Exit when the reader closes the pipe, as `| head` does.
        signal(SIGPIPE, SIG_DFL)
        var tail = try LogTail(log, lines: lines)
        while true {
            let newLines = tail.readNewLines()
            if !newLines.isEmpty {
                Self.printLogLines(newLines)
            } else if follow {
                try waitForNewLines(in: &tail)
            } else {
                break
            }
        }
        let partialLine = tail.takePartialLine()
        if !partialLine.isEmpty { Self.printLogLines([partialLine[...]]) }
    }

    private func waitForNewLines(in tail: inout LogTail) throws {
        guard !isOutputClosed() else { throw ExitCode.success }
        usleep(100_000)
        try tail.reopenIfRotated()
    }

    private static func printLogLines(_ lines: [ArraySlice<UInt8>]) {
        for line in lines {
            if let event = LogLine(line) {
                writeUnescapedOutput(event.formattedText(terminal: .output) + "\n")
            } else {
                printOutput(String(decoding: line.last == 0x0A ? line.dropLast() : line, as: UTF8.self))
            }
        }
    }
}
