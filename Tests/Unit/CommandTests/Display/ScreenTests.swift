import ApusPrimitives
import Testing

@testable import ApusClientCommands

/// Terminal output and keyboard input.
@Suite struct ScreenTests {
    @Test(arguments: [
        ("abc", 3, "abc"), ("abcd", 3, "ab…"), ("abcd", 0, ""),
        ("\u{1B}[31mabcd\u{1B}[0m", 3, "\u{1B}[31mab…\(colorPrefix)0m"),
        ("\u{1B}[31mabc\u{1B}[0m", 3, "\u{1B}[31mabc\u{1B}[0m"), ("日本語", 6, "日本語"), ("日本語", 5, "日本…"),
        ("日本語", 4, "日…"), ("e\u{301}e\u{301}", 2, "e\u{301}e\u{301}"),
    ])
    func textIsClippedByDisplayWidth(text: String, columns: Int, expected: String) {
        #expect(ScreenText.truncated(text, to: columns) == expected)
        #expect(ScreenText.displayWidth(of: ScreenText.truncated(text, to: columns)) <= columns)
    }

    @Test func textIsWrappedAtLineWidth() {
        #expect(ScreenText.hardWrapped("abcdefg", to: 3) == ["abc", "def", "g"])
        #expect(ScreenText.hardWrapped("日本語", to: 5) == ["日本", "語"])
        #expect(ScreenText.hardWrapped("日本", to: 1) == ["日本"], "the output is bounded")
        #expect(ScreenText.hardWrapped("", to: 3) == [""])
    }

    @Test func terminalInputIsDecodedIntoKeyPresses() {
        var reader = KeyPressParser()
        #expect(reader.parse(Array("aé\r".utf8)) == [.character("a"), .character("é"), .enter])
        #expect(
            reader.parse(Array("\u{1B}[A\u{1B}OB\u{1B}[5~\u{1B}[1;5C\u{1B}[Z".utf8)) == [.up, .down, .pageUp, .right])
        #expect(reader.parse([0x1B]) == [.escape])
        #expect(reader.parse([0xC3]) == [])
        #expect(reader.parse([0xA9]) == [.character("é")])
        #expect(reader.parse([0x1B, 0x5B]) == [])
        #expect(reader.parse([0x42]) == [.down])
        #expect(reader.parse([0x7F, 0x00, 0x09]) == [.backspace, .tab])
    }

    /// The stream arrives in chunks of random size. Comments and blocks without data do not count as events.
    @Test(arguments: 0..<20 as Range<UInt64>) func serverSentEventsAreCountedWhenComplete(seed: UInt64) {
        let stream =
            ": hello\n\nid: 1\nevent: view\ndata: {}\n\n\n\ndata:x\ndata: y\r\n\r\n: ping\n\nretry: 5\n\ndata: z\n"
        var random = SeededGenerator(seed: seed)
        var counter = ServerSentEventCounter()
        var (count, rest) = (0, Array(stream.utf8)[...])
        while !rest.isEmpty {
            let size = Int.random(in: 1...9, using: &random)
            count += counter.countEvents(completedBy: rest.prefix(size))
            rest = rest.dropFirst(size)
        }
        #expect(count == 2)
        #expect(counter.countEvents(completedBy: "\n".utf8) == 1)
    }

    /// A minimal terminal emulator that supports the escape sequences of `LiveRegion`.
    private struct FakeTerminal {
        var lines: [String] = [""]
        var row = 0

        mutating func write(_ text: String) {
            var rest = text[...]
            while let character = rest.popFirst() {
                switch character {
                case "\r": lines[row] = lines[row]
                case "\n":
                    row += 1
                    if row == lines.count { lines.append("") }
                    column = 0
                case "\u{1B}":
                    let command = rest.prefix { !$0.isLetter }
                    rest = rest.dropFirst(command.count)
                    let number = Int(command.dropFirst()) ?? 1
                    switch rest.popFirst() {
                    case "A": row -= number
                    case "K": lines[row] = String(lines[row].prefix(column))
                    case "J":
                        lines[row] = String(lines[row].prefix(column))
                        lines.removeSubrange((row + 1)...)
                    default: break
                    }
                default:
                    var line = Array(lines[row])
                    if column < line.count { line[column] = character } else { line.append(character) }
                    lines[row] = String(line)
                    column += 1
                }
            }
        }
        private var column = 0
    }

    @Test func liveRegionIsRedrawnInPlaceAndKeepsLinesAboveIt() {
        var (region, screen) = (LiveRegion(), FakeTerminal())
        screen.write("$ status --watch\n")
        screen.write(region.renderUpdate(["head", "a long line", "last"], columns: 20, rows: 10))
        #expect(screen.lines == ["$ status --watch", "head", "a long line", "last", ""])
        screen.write(region.renderUpdate(["HEAD", "short"], columns: 20, rows: 10))
        #expect(screen.lines == ["$ status --watch", "HEAD", "short", ""])
        screen.write(region.renderUpdate(["head", "new"], permanentLinesAbove: ["event"], columns: 20, rows: 10))
        #expect(screen.lines == ["$ status --watch", "event", "head", "new", ""])
        // Lines beyond the window height are dropped, because the cursor cannot reach lines that have scrolled away.
        screen.write(region.renderUpdate((0..<30).map(String.init), columns: 20, rows: 5))
        #expect(screen.lines == ["$ status --watch", "event", "0", "1", "2", "3", ""])
        #expect(!region.renderUpdate(["x"], columns: 20, rows: 5).contains("\u{1B}[2J"), "nothing is cleared")
        #expect(
            region.renderUpdate(["x"], columns: 12, rows: 5).contains("\u{1B}[2J"), "the terminal has wrapped the lines"
        )
    }
}
