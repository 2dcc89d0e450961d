import ArgumentParser
import Foundation

struct Logs: ParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Show the log of a local node.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @Flag(name: [.customShort("f"), .long], help: "Keep printing new lines as they are written.")
    var follow = false

    @Option(name: [.customShort("n"), .long], help: "Number of lines to show from the end of the log.")
    var lines = 100

    func run() throws {
        let home = ClusterFolder()
        let log = home.log(try home.require(index.number, in: home.require()))
        guard lines >= 0 else { throw CommandFailure("--lines: invalid value `\(lines)`; expected 0 or more") }
        guard FileManager.default.fileExists(atPath: log) else {
            throw CommandFailure("log file \(log) does not exist yet")
        }
        // A reader that goes away (`| head`) ends this, too.
        signal(SIGPIPE, SIG_DFL)
        var tail = try LogTail(log, lines: lines)
        while true {
            let news = tail.more()
            if !news.isEmpty { Self.show(news) } else if follow { try wait(for: &tail) } else { break }
        }
        let rest = tail.rest()
        if !rest.isEmpty { Self.show([rest[...]]) }
    }

    private func wait(for tail: inout LogTail) throws {
        guard !isOutputClosed() else { throw ExitCode.success }
        usleep(100_000)
        try tail.follow()
    }

    private static func show(_ lines: [ArraySlice<UInt8>]) {
        for line in lines {
            if let event = LogLine(line) {
                writeToOutput(event.text(terminal: .output) + "\n")
            } else {
                say(String(decoding: line.last == 0x0A ? line.dropLast() : line, as: UTF8.self))
            }
        }
    }
}
