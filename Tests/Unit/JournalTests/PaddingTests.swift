import ApusEventLoop
import ApusPrimitives
import Foundation
import Glibc
import Testing

@testable import ApusJournal

/// Returns whether segments are padded on the file system of the temporary directory.
private func fileSystemSupportsPadding() async throws -> Bool {
    try await withTemporaryDirectory { directory in
        let volume = DiskVolume(directory)
        try volume.performBlocking([
            .create("a", reserving: 0), .append("a", [1]), .pad("a", upTo: 8192), .append("a", [2]),
        ])
        return try volume.read("a", upTo: 8192)?.count == 8192
    }
}

/// Tests the zero padding after the end of the current segment on a real disk, with and without io_uring.
@Suite(.enabled { try await fileSystemSupportsPadding() }) struct PaddingTests {
    private static func systemCalls(hasRing: Bool) -> SystemCalls {
        var calls = SystemCalls()
        if !hasRing { calls.ring = { _ in nil } }
        return calls
    }

    private static func appendDurably(_ record: [UInt8], to journal: LoopBound<Journal>, on loop: EventLoop) async
        -> Bool
    {
        await loop.wait { done in
            if journal.value.append(record) { journal.value.whenDurable(done) } else { done(false) }
        }
    }

    private static func checkJournal(in directory: String) throws -> JournalCheck {
        try JournalCheck(DiskVolume(directory), expectedOwner: owner, checkingRecords: true)
    }

    @Test(arguments: [true, false]) func appendsOfAnySizeAreReadBack(hasRing: Bool) async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let volume = DiskVolume(directory, on: loop, calls: Self.systemCalls(hasRing: hasRing))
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
                    let isCorrect = file == all + [UInt8](repeating: 0, count: max(0, file.count - all.count))
                    #expect(isCorrect, "after \(size) bytes")
                    #expect(file.count <= max(1 << 20, all.count + 4095))
                }
            }
        }
    }

    @Test func truncatingPaddingKeepsReservedSpace() async throws {
        try await withTemporaryDirectory { directory in
            try DiskVolume(directory).performBlocking([
                .create("a", reserving: 1 << 20), .append("a", [1]), .pad("a", upTo: 1 << 20), .append("a", [2]),
                .truncate("a", to: 2),
            ])
            var status = stat()
            stat(directory + "/a", &status)
            #expect(status.st_size == 2 && status.st_blocks >= 2048)
        }
    }

    /// Only the last segment may be padded: earlier releases treat zeros there as a torn tail, and as corruption
    /// elsewhere.
    @Test(arguments: [true, false]) func unclosedPaddedJournalRecoversAllRecords(hasRing: Bool) async throws {
        try await withTemporaryDirectory { directory in
            var random = SeededGenerator(seed: 7)
            var records: [[UInt8]] = []
            for isClosed in [false, false, false, true] {
                try await withLoop { loop in
                    let journal = try Journal.open(
                        directory, on: loop, JournalSettings(segmentBytes: 64 << 10),
                        calls: Self.systemCalls(hasRing: hasRing))
                    for size in (0..<40).map({ _ in Int.random(in: 1...5000, using: &random) }) + [1, 1] {
                        // Some records consist of zeros, like the padding.
                        let record = [UInt8](repeating: UInt8(size % 3), count: size)
                        #expect(await Self.appendDurably(record, to: journal, on: loop))
                        records.append(record)
                    }
                    if isClosed { #expect(await loop.wait { journal.value.close($0) }) }
                }
                let check = try Self.checkJournal(in: directory)
                #expect(check.rejection == nil && check.tornTail == nil)
                #expect(check.segments.filter(\.isPadded).map(\.number) == (isClosed ? [] : [check.last?.number]))
                #expect(try Journal.records(directory) == records)
            }
        }
    }

    @Test(arguments: [ENOSPC, EIO]) func failedWriteIsRetriedOrNeverAcknowledged(code: Int32) async throws {
        try await withTemporaryDirectory { directory in
            var calls = SystemCalls()
            calls.writeAt = { _, _, _, _ in
                errno = code
                return -1
            }
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, calls: calls)
                #expect(await Self.appendDurably([1], to: journal, on: loop))
                #expect(await Self.appendDurably([2], to: journal, on: loop) == (code == ENOSPC))
            }
            #expect(try Journal.records(directory) == (code == ENOSPC ? [[1], [2]] : [[1]]))
        }
    }

    @Test(arguments: [SyncPolicy.never, .interval(.seconds(100))]) func relaxedSyncPoliciesNeitherPadNorSync(
        sync: SyncPolicy
    )
        async throws
    {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, JournalSettings(sync: sync, segmentBytes: 1 << 20))
                for _ in 0..<3 { #expect(await Self.appendDurably([1], to: journal, on: loop)) }
                #expect(await loop.wait { $0(journal.value.status.syncs) } == 0)
            }
            #expect(try Self.checkJournal(in: directory).last?.isPadded == false)
        }
    }
}
