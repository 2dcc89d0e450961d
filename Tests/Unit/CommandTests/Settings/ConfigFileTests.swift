import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

@Suite struct ConfigFileTests {
    private func read(_ text: String, flags: [NodeSetting: String] = [:]) -> SettingSources {
        SettingSources(flags: flags, environment: ["HOME": "/home/ann"], file: ("apus.conf", text))
    }

    @Test(arguments: [
        ("data = /var/lib/apus  # on the SSD", "/var/lib/apus"), ("data=/a\t; it's \"fast\"", "/a"),
        ("data = \"/a #2\" # b", "/a #2"), ("data = '/a/$b'", "/a/$b"), ("data = ~/apus", "/home/ann/apus"),
        ("data = \"~\"", "/home/ann"), ("data\u{A0}=\u{A0}/my data/a#1\u{A0} ", "/my data/a#1"),
        ("; x\nslots = 8 # two", "8"),
        ("smtp = smtp://u:p#$x;'@h # mail", "smtp://u:p#$x;'@h"),
        ("grafana = http://h/#/d?a={type}", "http://h/#/d?a={type}"),
        ("seeds = # none", ""), ("data = /disk (2)/a", "/disk (2)/a"), ("data = '/a\u{200C}b'", "/a\u{200C}b"),
        ("slots = 8 # gr\u{FFFD}n", "8"),
    ])
    func validLineParsesToExpectedValue(line: String, value: String) {
        let sources = read(line)
        #expect(sources.problems == [] && sources.values.values.map(\.text) == [value])
    }

    @Test(arguments: [
        ("data = \"/a", "closing quote"), ("data = \"/a\"/b", "only a comment"), ("data = “/a”", "typographic quote"),
        ("export data=/a", "write `data = VALUE`"), ("APUS_MAX_QUEUED=1", "write `max-queued = VALUE`"),
        ("registry: redis://:secret@h?ca=x", "use `=` instead of `:`"), ("[node]", "sections are not supported"),
        ("data = $HOME/a", "`$HOME` are not expanded"), ("data = \"${HOME}/a\"", "not expanded"),
        ("data = ~bob/a", "~USER"),
        ("data = /a;", "unexpected `;`"), ("data = /a# ssd", "unexpected `# `"), ("data = /a // ssd", "unexpected"),
        ("data =#ssd", "unexpected `#`"), ("data == /a", "unexpected `=`"), ("data = /a\u{A0}b", "U+00A0"),
        ("data = /a\u{200B}", "U+200B"),
        ("d\0a\0t\0a\0=\0/\0", "UTF-8"), ("data = /gr\u{FFFD}n", "UTF-8"),
    ])
    func syntaxErrorIsReportedWithLineAndCause(line: String, cause: String) {
        let problems = read("# first\n" + line).problems
        #expect(
            problems.count == 1 && problems[0].hasPrefix("apus.conf:2: ") && problems[0].contains(cause), "\(problems)")
        #expect(!problems.joined().contains("secret"))
    }

    @Test func utf16IsDecoded() {
        let units = Array("\u{FEFF}data = /é".utf16)
        for bytes in [units.flatMap { [$0 & 255, $0 >> 8] }, units.flatMap { [$0 >> 8, $0 & 255] }] {
            #expect(TextFile.convertToUTF8(Data(bytes.map { UInt8($0) })) == Data("data = /é".utf8))
        }
    }

    /// The second case is a node named `auto`, which has a subdirectory.
    @Test(arguments: ["", "/node-a1"]) func journalInDirectoryNamedWithInlineCommentIsNotAbandoned(subdirectory: String)
        throws
    {
        let directory = try TemporaryDirectory()
        let literal = directory.path + "/data  # on the SSD"
        try FileManager.default.createDirectory(atPath: literal + subdirectory, withIntermediateDirectories: true)
        #expect(read("data = " + literal).problems == [])
        try Data().write(to: URL(filePath: literal + subdirectory + "/node"))
        let problem = try #require(read("data = " + literal).problems.first)
        #expect(problem.hasPrefix("apus.conf:1: ") && problem.contains("contains a journal"))
        let kept = read(String(problem[try #require(problem.firstRange(of: "data = '")).lowerBound...]))
        #expect(kept.problems == [] && kept.values[.data]?.text == literal)
        #expect(read("data = " + literal, flags: [.data: directory.path]).problems == [])
    }

    /// Whitespace and comments never change a value, and arbitrary text is either parsed or reported with its line
    /// number.
    @Test(arguments: [1, 2, 3] as [UInt64]) func randomFilesAreReadAsWritten(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        func pick(_ choices: [String]) -> String { choices[Int(random.next() % UInt64(choices.count))] }
        func text(_ pieces: [String]) -> String { (0..<random.next() % 6).map { _ in pick(pieces) }.joined() }
        let (plain, blank) = (["a", "é", "/", "#", ";", "=", ":", "$", "\\", "~", "🐦"], [" ", "\t", "\u{A0}"])
        let anything = plain + blank + ["\"", "'", "“", "["]
        for _ in 0..<100 {
            let quote = pick(["", "\"", "'"])
            let value = "x" + text(quote.isEmpty ? plain : anything.filter { $0 != quote })
            let comment = pick(["", pick(blank) + pick(["#", ";"]) + text(anything)])
            let lines = [
                pick(["", "\u{FEFF}"]) + text(blank) + "#" + text(anything),
                text(blank) + "grafana" + text(blank) + "=" + text(blank) + quote + value + quote + text(blank)
                    + comment,
                pick(["", "data =", "data = /"]) + text(anything),
            ]
            let sources = read(lines.joined(separator: pick(["\n", "\r\n", "\r"])))
            #expect(sources.values[.grafana]?.text == value, "\(lines)")
            #expect(sources.problems.allSatisfy { $0.hasPrefix("apus.conf:3: ") }, "\(lines)")
        }
    }
}
