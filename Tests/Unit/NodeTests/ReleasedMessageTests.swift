import ApusWire
import Foundation
import Testing

/// Checks that nodes of this version and of the previous release understand each other's messages.
///
/// `Released/peer-messages.txt` has bodies of every request and reply, as the previous release encodes them. Each line
/// has the codec's name, the body in hexadecimal after an `x`, and the values that the body decodes to.
///
/// `APUS_RECORD=1` adds the messages that have no line yet, and records the values again, which is needed after an enum
/// case is renamed or properties are reordered. It never changes a body. At a release, empty the file and record it.
@Suite struct ReleasedMessageTests {
    private static let file = URL(filePath: #filePath).deletingLastPathComponent().appending(
        path: "Released/peer-messages.txt")

    struct Sample {
        let codec: AnyCodec
        let body: [UInt8]
        var values: [String] = []
    }

    static func loadSamples() throws -> [Sample] {
        try String(contentsOf: file, encoding: .utf8).split(separator: "\n").map { line in
            let words = line.split(separator: " ").map(String.init)
            let codec = try #require(AnyCodec.all.first { $0.name == words[0] }, "message \(words[0]) was removed")
            let digits = Array(words[1].utf8.dropFirst())
            let body = try stride(from: 0, to: digits.count, by: 2).map { start in
                try #require(UInt8(String(decoding: digits[start..<start + 2], as: UTF8.self), radix: 16))
            }
            return Sample(codec: codec, body: body, values: Array(words.dropFirst(2)))
        }
    }

    private static func record() throws {
        var samples = try loadSamples()
        for codec in AnyCodec.all where !samples.contains(where: { $0.codec.name == codec.name }) {
            var sampler = MessageSampler(codec)
            samples += sampler.sample().map { Sample(codec: codec, body: $0) }
        }
        let lines = try samples.map { sample in
            let values = Leaf.all(in: try sample.codec.reencode(sample.body).value).map(\.text)
            return ([sample.codec.name, "x" + hexadecimal(sample.body)] + values).joined(separator: " ") + "\n"
        }
        try lines.joined().write(to: file, atomically: true, encoding: .utf8)
    }

    @Test func releasedMessagesKeepTheirEncodingAndMeaning() throws {
        if ProcessInfo.processInfo.environment["APUS_RECORD"] == "1" { try Self.record() }
        let samples = try Self.loadSamples()
        for sample in samples {
            let label = "\(sample.codec.name) \(hexadecimal(sample.body))"
            guard let (value, bytes) = try? sample.codec.reencode(sample.body) else {
                Issue.record("this message of the previous release no longer decodes: \(label)")
                continue
            }
            #expect(bytes == sample.body, "the previous release expects another encoding: \(label)")
            // Equal bytes are not enough, because the encoder and the decoder could both swap two fields. New
            // properties may appear between the recorded values.
            var unmatched = sample.values[...]
            for leaf in Leaf.all(in: value) where leaf.text == unmatched.first { unmatched.removeFirst() }
            #expect(unmatched.isEmpty, "this message of the previous release now has another meaning: \(label)")
        }
        #expect(Set(samples.map(\.codec.name)).count >= 2 * Self.releasedTagCount)
    }

    private static let releasedTagCount = 82
}
