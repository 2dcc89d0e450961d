import ApusEventLoop
import ApusPrimitives
import Foundation
import Glibc
import Testing

@testable import ApusJournal

/// Whether the file system of temporary files is one on which segments are padded.
private func pads() async throws -> Bool {
    try await withFolder { folder in
        let volume = DiskVolume(folder)
        try volume.performBlocking([
            .create("a", reserving: 0), .append("a", [1]), .pad("a", upTo: 8192), .append("a", [2]),
        ])
        return try volume.read("a", upTo: 8192)?.count == 8192
    }
}

/// Zeros behind the end of the present segment, on a real disk: with io_uring, and where that is refused.
@Suite(.enabled { try await pads() }) struct PaddingTests {
    private static func calls(hasRing: Bool) -> SystemCalls {
        var calls = SystemCalls()
        if !hasRing { calls.ring = { _ in nil } }
        return calls
    }

    private static func write(_ record: [UInt8], to journal: Journal, on loop: EventLoop) async -> Bool {
        await loop.wait { done in if journal.append(record) { journal.whenDurable(done) } else { done(false) } }
    }

    private static func check(_ folder: String) throws -> JournalCheck {
        try JournalCheck(DiskVolume(folder), expected: owner, checkingRecords: true)
    }

    @Test(arguments: [true, false]) func appendsOfEverySizeAreReadBack(hasRing: Bool) async throws {
        try await withFolder { folder in
            try await withLoop { loop in
                let volume = DiskVolume(folder, on: loop, calls: Self.calls(hasRing: hasRing))
                var all: [UInt8] = [1]
                try volume.performBlocking([.create("a", reserving: 0), .append("a", all), .pad("a", upTo: 1 << 20)])
                let padding = Limits.paddingBytes
                let sizes = [
                    4094, 1, 1, 4095, 4096, padding - 12288, 1, padding - 1, padding, padding + 1, 3 * padding, 5, 4097,
                ]
                for (number, size) in sizes.enumerated() {
                    let bytes = [UInt8](repeating: UInt8(number + 2), count: size)
                    let result = await loop.wait { volume.perform([.append("a", bytes), .sync("a")], completion: $0) }
                    try result.get()
                    all += bytes
                    let file = try #require(try volume.read("a", upTo: 1 << 22))
                    let isRight = file == all + [UInt8](repeating: 0, count: max(0, file.count - all.count))
                    #expect(isRight, "after \(size) bytes")
                    #expect(file.count <= max(1 << 20, all.count + 4095))
                }
            }
        }
    }

    @Test func reservedRoomStaysWhenZerosAreCut() async throws {
        try await withFolder { folder in
            try DiskVolume(folder).performBlocking([
                .create("a", reserving: 1 << 20), .append("a", [1]), .pad("a", upTo: 1 << 20), .append("a", [2]),
                .truncate("a", to: 2),
            ])
            var status = stat()
            stat(folder + "/a", &status)
            #expect(status.st_size == 2 && status.st_blocks >= 2048)
        }
    }

    /// Only the last segment may have zeros: released versions take them for a torn tail there, and for damage elsewhere.
    @Test(arguments: [true, false]) func aJournalThatWasNotClosedOpensWhole(hasRing: Bool) async throws {
        try await withFolder { folder in
            var random = SeededGenerator(seed: 7)
            var records: [[UInt8]] = []
            for isClosed in [false, false, false, true] {
                try await withLoop { loop in
                    let journal = try Journal.open(
                        folder, on: loop, JournalSettings(segmentBytes: 64 << 10), calls: Self.calls(hasRing: hasRing))
                    for size in (0..<40).map({ _ in Int.random(in: 1...5000, using: &random) }) + [1, 1] {
                        // Some are zeros themselves.
                        let record = [UInt8](repeating: UInt8(size % 3), count: size)
                        #expect(await Self.write(record, to: journal, on: loop))
                        records.append(record)
                    }
                    if isClosed { #expect(await loop.wait { journal.close($0) }) }
                }
                let check = try Self.check(folder)
                #expect(check.rejection == nil && check.tornTail == nil)
                #expect(check.segments.filter(\.isPadded).map(\.number) == (isClosed ? [] : [check.last?.number]))
                #expect(try Journal.records(folder) == records)
            }
        }
    }

    @Test(arguments: [ENOSPC, EIO]) func aWriteThatFailsIsRepeatedOrNeverAcknowledged(code: Int32) async throws {
        try await withFolder { folder in
            var calls = SystemCalls()
            calls.writeAt = { _, _, _, _ in
                errno = code
                return -1
            }
            try await withLoop { loop in
                let journal = try Journal.open(folder, on: loop, calls: calls)
                #expect(await Self.write([1], to: journal, on: loop))
                #expect(await Self.write([2], to: journal, on: loop) == (code == ENOSPC))
            }
            #expect(try Journal.records(folder) == (code == ENOSPC ? [[1], [2]] : [[1]]))
        }
    }

    @Test(arguments: [SyncPolicy.never, .interval(.seconds(100))]) func otherPoliciesWaitForNoDisk(sync: SyncPolicy)
        async throws
    {
        try await withFolder { folder in
            try await withLoop { loop in
                let journal = try Journal.open(folder, on: loop, JournalSettings(sync: sync, segmentBytes: 1 << 20))
                for _ in 0..<3 { #expect(await Self.write([1], to: journal, on: loop)) }
                #expect(await loop.wait { $0(journal.status.syncs) } == 0)
            }
            #expect(try Self.check(folder).last?.isPadded == false)
        }
    }
}
