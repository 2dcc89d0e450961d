import ApusPrimitives
import ApusWire
import Foundation
import Testing

/// Compares encodings with the bytes recorded for each format version in `Formats/VERSION.txt`. Each line has a sample
/// name and hexadecimal digits.
///
/// `APUS_RECORD_FORMAT=1` appends the samples of the current version that have no line yet. It never changes a line,
/// because different bytes on disk or on the wire require a new format version.
@Suite struct FormatTests {
    private static let directory = URL(fileURLWithPath: #filePath).deletingLastPathComponent().appendingPathComponent(
        "Formats")
    /// The time at which the samples were encoded. Ages are relative to this time.
    private static let now = Instant(nanoseconds: 1)

    private static func loadRecordedBytes(_ format: UInt16) throws -> [String: [UInt8]] {
        let text = try String(contentsOf: directory.appendingPathComponent("\(format).txt"), encoding: .utf8)
        var all: [String: [UInt8]] = [:]
        for line in text.split(separator: "\n") {
            let parts = line.split(separator: " ")
            let digits = Array(try #require(parts.last).utf8)
            all[String(parts[0])] = try stride(from: 0, to: digits.count, by: 2).map { start in
                try #require(UInt8(String(decoding: digits[start..<start + 2], as: UTF8.self), radix: 16))
            }
        }
        return all
    }

    private static func encode(_ sample: GoldenSample) -> [UInt8] {
        var writer = ByteWriter(now: now)
        sample.write(&writer)
        return writer.bytes
    }

    @Test func encodingMatchesRecordedBytes() throws {
        let recorded = try Self.loadRecordedBytes(Format.current)
        var missing: [String] = []
        for sample in GoldenSamples.all {
            let bytes = Self.encode(sample)
            guard let known = recorded[sample.name] else {
                missing.append("\(sample.name) \(GoldenSamples.hex(bytes))\n")
                continue
            }
            #expect(
                bytes == known,
                """
                "\(sample.name)" is written in other bytes than nodes and disks of format \(Format.current) know. Give a new \
                field a number (`ByteWriter.field`), or raise `Format.current`, read the format before it, and record the new one
                """)
        }
        if ProcessInfo.processInfo.environment["APUS_RECORD_FORMAT"] == "1", !missing.isEmpty {
            let file = try FileHandle(forUpdating: Self.directory.appendingPathComponent("\(Format.current).txt"))
            try file.seekToEnd()
            try file.write(contentsOf: Data(missing.joined().utf8))
            try file.close()
            missing = []
        }
        #expect(missing.isEmpty, "these samples have no recorded bytes: run this test with APUS_RECORD_FORMAT=1")
        #expect(
            Set(recorded.keys).isSubset(of: GoldenSamples.all.map(\.name)),
            "a sample was removed, but its format still exists on disks")
    }

    @Test(arguments: Format.first...Format.current) func recordedBytesOfEveryFormatDecode(format: UInt16) throws {
        let recorded = try Self.loadRecordedBytes(format)
        for sample in GoldenSamples.all {
            guard let bytes = recorded[sample.name] else { continue }
            var reader = ByteReader(bytes[...], now: Self.now, format: format)
            #expect(try sample.decodesToValue(&reader), "\(sample.name) of format \(format)")
        }
        #expect(recorded.count > 60)
    }

    /// A truncated message or record must never be mistaken for a complete one.
    @Test func truncatedOrOverlongEncodingIsRejected() throws {
        for sample in GoldenSamples.all {
            let bytes = Self.encode(sample)
            for length in bytes.indices {
                #expect(throws: WireError.self, "\(sample.name), \(length) bytes") {
                    var reader = ByteReader(bytes[..<length], now: Self.now)
                    _ = try sample.decodesToValue(&reader)
                }
            }
            #expect(throws: WireError.trailingBytes(1), "\(sample.name)") {
                var reader = ByteReader((bytes + [0])[...], now: Self.now)
                _ = try sample.decodesToValue(&reader)
            }
        }
    }
}
