import ApusEventLoop
import ApusPrimitives
import Foundation
import Glibc
import Synchronization
import Testing

@testable import ApusJournal

struct DiskVolumeTests {
    @Test func fileOperationsHaveExpectedEffects() async throws {
        try await withTemporaryDirectory { directory in
            let volume = DiskVolume(directory)
            try volume.performBlocking([.create("a", reserving: 1 << 20), .append("a", [1, 2, 3]), .append("a", [4])])
            #expect(try volume.listFileNames() == ["a"])
            #expect(try volume.read("a", upTo: 4) == [1, 2, 3, 4])
            #expect(try volume.read("b", upTo: 4) == nil)
            try volume.performBlocking([
                .truncate("a", to: 2), .append("a", [5]), .sync("a"), .rename("a", to: "b"), .syncDirectory,
            ])
            #expect(try volume.read("b", upTo: 10) == [1, 2, 5])
            try volume.performBlocking([.append("b", [6]), .remove("b")])
            #expect(try volume.listFileNames() == [])
            try volume.replaceBlocking("c", with: [9])
            try FileManager.default.createDirectory(atPath: directory + "/d", withIntermediateDirectories: false)
            #expect(try volume.listFileNames() == ["c"])
        }
    }

    @Test func removingOneNameOfASharedFileErasesAndFreesItsRangeOnly() async throws {
        try await withTemporaryDirectory { directory in
            let volume = DiskVolume(directory)
            let ones = { [UInt8](repeating: 1, count: $0) }
            try volume.performBlocking([
                .create("a", reserving: 0), .append("a", ones(5_000_000)), .sync("a"), .link("a", as: "b"),
                .unlink("b", freeing: 70_001..<4_930_000),
            ])
            #expect(try volume.listFileNames() == ["a"])
            let expected = ones(70_001) + [UInt8](repeating: 0, count: 4_859_999) + ones(70_000)
            let isAsExpected = try volume.read("a", upTo: 5_000_000) == expected
            var status = stat()
            #expect(isAsExpected && stat(directory + "/a", &status) == 0 && status.st_blocks * 512 < 4_500_000)
            try volume.performBlocking([.unlink("a", freeing: 0..<70_001)])
            #expect(try volume.listFileNames() == [])
        }
    }

    /// Covers ranges inside the file, across its end and past its end.
    @Test func loadReturnsRequestedRange() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let volume = DiskVolume(directory, on: loop)
                let bytes = (0..<600_000).map { UInt8(truncatingIfNeeded: $0 &* 31) }
                try volume.performBlocking([.create("a", reserving: 0), .append("a", bytes)])
                func load(_ name: String, _ offset: Int, _ count: Int) async throws -> [UInt8]? {
                    let result: Result<[UInt8]?, SystemError> = await loop.wait { done in
                        volume.readRange(of: name, from: offset, count: count) { done($0) }
                    }
                    return try result.get()
                }
                for (offset, count) in [(0, 10), (1 << 18, 1 << 18), (599_999, 10), (600_000, 10), (700_000, 1)] {
                    #expect(try await load("a", offset, count) == Array(bytes.dropFirst(offset).prefix(count)))
                }
                #expect(try await load("b", 0, 1) == nil)
            }
        }
    }

    /// After a failed sync, the kernel marks the unwritten pages as clean, so a later sync covers only bytes that are
    /// rewritten.
    @Test func rewritePreservesContent() async throws {
        try await withTemporaryDirectory { directory in
            let volume = DiskVolume(directory)
            let bytes = (0..<600_000).map { UInt8(truncatingIfNeeded: $0 &* 31) }
            try volume.performBlocking([.create("a", reserving: 1 << 20), .append("a", bytes)])
            for offset in [0, 1, 1 << 18, 599_999, 600_000] {
                try volume.performBlocking([.rewrite("a", from: offset), .sync("a")])
                #expect(try volume.read("a", upTo: 1 << 20) == bytes, "from \(offset)")
            }
            try volume.performBlocking([.append("a", [7])])
            #expect(try volume.read("a", upTo: 1 << 20) == bytes + [7])
            let error = #expect(throws: SystemError.self) { try volume.performBlocking([.rewrite("b", from: 0)]) }
            #expect(error?.code == ENOENT)
        }
    }

    @Test func journalWithoutRecordsIsNewUnlessItMustNotBeEmpty() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop)
                // The journal begins to create its first segment in the write phase, unless it is already closing.
                let isClosed: Bool = await loop.wait { done in loop.execute(in: .write) { journal.value.close(done) } }
                #expect(isClosed)
            }
            let volume = DiskVolume(directory)
            let other = StoreHolder(name: owner.name, store: StoreID(owner.store.rawValue + 1))
            #expect(throws: JournalRejection.self) {
                try Journal.recover(volume, identity: other, onReplayedItem: { _ in })
            }
            let recovered = try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
            #expect(recovered.isNew)
            #expect(!recovered.segments.isEmpty)
            #expect(throws: EmptyJournal.self) {
                try Journal.recover(volume, identity: owner, mayBeEmpty: false, onReplayedItem: { _ in })
            }
        }
    }

    @Test func failedOperationErrorIncludesPath() async throws {
        try await withTemporaryDirectory { directory in
            let volume = DiskVolume(directory)
            try volume.performBlocking([.create("a", reserving: 0), .append("a", [1, 2, 3])])
            let cases: [(FileOperation, Int32)] = [
                (.create("a", reserving: 0), EEXIST), (.append("b", [1]), ENOENT), (.truncate("b", to: 0), ENOENT),
                (.sync("b"), ENOENT), (.remove("b"), ENOENT), (.rename("b", to: "c"), ENOENT),
            ]
            for (operation, code) in cases {
                let error = #expect(throws: SystemError.self) { try volume.performBlocking([operation]) }
                #expect(error?.code == code, "\(operation)")
                #expect(error?.operation.contains(directory) == true)
            }
            let error = #expect(throws: SystemError.self) { try volume.read("a", upTo: 2) }
            #expect(error?.code == EFBIG)
            let missing = #expect(throws: SystemError.self) { try DiskVolume(directory + "/none").listFileNames() }
            #expect(missing?.code == ENOENT)
        }
    }

    /// The space is allocated immediately, while the file length stays 0.
    @Test func createReservesSpace() async throws {
        try await withTemporaryDirectory { directory in
            try DiskVolume(directory).performBlocking([.create("a", reserving: 1 << 20)])
            var status = stat()
            #expect(stat(directory + "/a", &status) == 0)
            #expect(status.st_size == 0)
            #expect(status.st_blocks * 512 >= 1 << 20, "this file system does not preallocate space")
        }
    }

    @Test func descriptorsAreCloseOnExecAndBounded() async throws {
        try await withTemporaryDirectory { directory in
            let volume = DiskVolume(directory)
            for number in 0..<10 {
                try volume.performBlocking([.create("\(number)", reserving: 0), .append("\(number)", [1])])
            }
            var found = 0
            for entry in try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd") {
                // Other tests may close their descriptors during the scan.
                guard let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/" + entry),
                    target.hasPrefix(directory), let descriptor = Int32(entry)
                else { continue }
                found += 1
                #expect(fcntl(descriptor, F_GETFD) & FD_CLOEXEC != 0)
            }
            #expect(found == Limits.volumeDescriptors)
            // A file whose descriptor was closed in the meantime is reopened at its end.
            try volume.performBlocking([.append("0", [2])])
            #expect(try volume.read("0", upTo: 10) == [1, 2])
        }
    }

    /// The Nth system call writes only part of its bytes or is interrupted. The file must be correct for every N.
    @Test func shortAndInterruptedWritesAreResumed() async throws {
        let pieces = [[UInt8](1...100), [UInt8](101...103), [], [UInt8](repeating: 7, count: 1000)]
        let whole = pieces.flatMap { $0 }
        try await withTemporaryDirectory { directory in
            for number in 1...12 {
                for part in [-1, 1, 2, 50] {
                    let count = Mutex(0)
                    var calls = SystemCalls()
                    calls.write = { descriptor, bytes, length in
                        let call = count.withLock { count in
                            count += 1
                            return count
                        }
                        // The fault affects the Nth call and the two calls after it.
                        guard call >= number, call < number + 3 else { return Glibc.write(descriptor, bytes, length) }
                        guard part > 0 else {
                            errno = EINTR
                            return -1
                        }
                        return Glibc.write(descriptor, bytes, min(part, length))
                    }
                    calls.sync = { descriptor in
                        guard
                            count.withLock({ count in
                                count += 1
                                return count % 2 == 0
                            })
                        else { return fdatasync(descriptor) }
                        errno = EINTR
                        return -1
                    }
                    let volume = DiskVolume(directory, on: nil, calls: calls)
                    try volume.performBlocking([.create("f", reserving: 4096)])
                    for piece in pieces { try volume.performBlocking([.append("f", piece), .sync("f")]) }
                    let content = try volume.read("f", upTo: 4096)
                    #expect(content == whole, "\(part) bytes at call \(number)")
                    try volume.performBlocking([.remove("f")])
                }
            }
        }
    }

    @Test(arguments: [EIO, ENOSPC, EDQUOT]) func writeErrorKeepsBytesAlreadyWritten(_ code: Int32) async throws {
        try await withTemporaryDirectory { directory in
            let count = Mutex(0)
            var calls = SystemCalls()
            calls.write = { descriptor, bytes, length in
                let isFirst = count.withLock { count in
                    count += 1
                    return count == 1
                }
                if isFirst { return Glibc.write(descriptor, bytes, length / 2) }
                errno = code
                return -1
            }
            let volume = DiskVolume(directory, on: nil, calls: calls)
            try volume.performBlocking([.create("f", reserving: 0)])
            let error = #expect(throws: SystemError.self) { try volume.performBlocking([.append("f", [1, 2, 3, 4])]) }
            #expect(error?.code == code)
            #expect(try volume.read("f", upTo: 10) == [1, 2])
        }
    }

    @Test func failedReservationRemovesFile() async throws {
        try await withTemporaryDirectory { directory in
            var calls = SystemCalls()
            calls.reserve = { _, _ in
                errno = ENOSPC
                return -1
            }
            let volume = DiskVolume(directory, on: nil, calls: calls)
            let error = #expect(throws: SystemError.self) {
                try volume.performBlocking([.create("f", reserving: 4096)])
            }
            #expect(error?.code == ENOSPC)
            #expect(try volume.listFileNames() == [])
            calls.reserve = { _, _ in
                errno = EOPNOTSUPP
                return -1
            }
            let other = DiskVolume(directory, on: nil, calls: calls)
            try other.performBlocking([.create("f", reserving: 4096)])
            #expect(try other.listFileNames() == ["f"])
        }
    }

    /// A failed attempt would briefly take the remaining disk space from other writers.
    @Test func reservationIsSkippedWhenFreeSpaceIsInsufficient() async throws {
        try await withTemporaryDirectory { directory in
            var calls = SystemCalls()
            calls.reserve = { _, _ in
                Issue.record("unexpected attempt to preallocate space")
                return 0
            }
            calls.freeBytes = { _ in 16 + (256 << 10) }
            let volume = DiskVolume(directory, on: nil, calls: calls)
            let error = #expect(throws: SystemError.self) {
                try volume.performBlocking([.create("f", reserving: 256 << 10)])
            }
            #expect(error?.code == ENOSPC)
            #expect(try volume.listFileNames() == [])
            calls.reserve = { DurableFile.reserveSpace(bytes: $0, for: $1) }
            for space in [nil, (16 + 1) << 14] {
                calls.freeBytes = { _ in space }
                let other = DiskVolume(directory, on: nil, calls: calls)
                try other.performBlocking([.create("f", reserving: 256 << 10), .remove("f")])
            }
        }
    }

    // MARK: - On the loop

    @Test func callsRunInOrderAndStopAtFirstError() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let volume = DiskVolume(directory, on: loop)
                let completions = Mutex<[Int]>([])
                let last: Result<Void, FileFailure> = await loop.wait { done in
                    volume.perform([.create("f", reserving: 0)]) { _ in completions.withLock { $0.append(0) } }
                    for number in 1...50 {
                        volume.perform([.append("f", [UInt8(number)])]) { result in
                            if case .success = result, loop.isCurrent { completions.withLock { $0.append(number) } }
                        }
                    }
                    volume.perform([.append("f", [51]), .append("none", [1]), .append("f", [52])], completion: done)
                    #expect(completions.withLock { $0 } == [])
                }
                #expect(completions.withLock { $0 } == Array(0...50))
                guard case .failure(let failure) = last else {
                    Issue.record("\(last)")
                    return
                }
                #expect(failure.index == 1 && failure.error.code == ENOENT)
                let content = try volume.read("f", upTo: 100)
                #expect(content == Array(1...51))
                let replaced: Result<Void, SystemError> = await loop.wait {
                    volume.replace("g", with: [1], completion: $0)
                }
                #expect(throws: Never.self) { try replaced.get() }
                let names = try volume.listFileNames()
                #expect(names == ["f", "g"])
            }
        }
    }

    @Test func pendingCallsAreBounded() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let volume = DiskVolume(directory, on: loop)
                let codes = Mutex<[Int32]>([])
                let count: Int = await loop.wait { done in
                    for _ in 0..<Limits.volumeCalls + 2 {
                        volume.perform([]) { result in
                            let count = codes.withLock { codes in
                                if case .failure(let failure) = result {
                                    codes.append(failure.error.code)
                                } else {
                                    codes.append(0)
                                }
                                return codes.count
                            }
                            if count == Limits.volumeCalls + 2 { done(count) }
                        }
                    }
                }
                #expect(count == Limits.volumeCalls + 2)
                #expect(codes.withLock { $0.filter { $0 == EBUSY }.count } == 1)
            }
        }
    }

    /// Reopens the directory as a new process would, and finds all records across several segments.
    @Test(arguments: syncPolicies) func recordsWrittenToRealDiskAreRecovered(_ policy: SyncPolicy) async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, JournalSettings(sync: policy, segmentBytes: 65_536))
                let isDurable: Bool = await loop.wait { done in
                    for number in 0..<2000 { _ = journal.value.append(TestRecord.numbered(number).bytes) }
                    journal.value.whenDurable(done)
                }
                #expect(isDurable)
                let isClosed: Bool = await loop.wait { journal.value.close($0) }
                #expect(isClosed)
            }
            let records = try Journal.records(directory)
            #expect(records == (0..<2000).map { TestRecord.numbered($0).bytes })
            #expect(try DiskVolume(directory).listFileNames().filter { $0.hasPrefix("journal-") }.count > 1)
        }
    }

    /// Fails the Nth system call, for every N. Recovery must find all durable records, in order.
    @Test(arguments: [EIO, ENOSPC]) func failureOfAnySystemCallLosesNoDurableRecord(_ code: Int32) async throws {
        for number in 1...24 {
            try await withTemporaryDirectory { directory in
                let durable = Mutex(0)
                try await withLoop { loop in
                    let journal = try Journal.open(
                        directory, on: loop, JournalSettings(segmentBytes: 1024),
                        calls: .failing(at: number, with: code))
                    for turn in 0..<8 {
                        // After ENOSPC the journal retries in one second. This test does not wait for the retry.
                        await loop.run {
                            _ = journal.value.append(TestRecord.numbered(turn).bytes)
                            journal.value.whenDurable { isDurable in
                                if isDurable { durable.withLock { $0 = turn + 1 } }
                            }
                        }
                    }
                    let _: Bool = await loop.wait { journal.value.close($0) }
                }
                let records = try Journal.records(directory)
                #expect(records == (0..<records.count).map { TestRecord.numbered($0).bytes }, "call \(number)")
                #expect(records.count >= durable.withLock { $0 }, "call \(number)")
            }
        }
    }
}

extension SystemCalls {
    /// Returns system calls of which the one with the given number fails. A failing write still writes half of its
    /// bytes.
    static func failing(at number: Int, with code: Int32) -> SystemCalls {
        let count = Counter()
        var calls = SystemCalls()
        calls.write = { descriptor, bytes, length in
            guard count.next() == number else { return Glibc.write(descriptor, bytes, length) }
            _ = Glibc.write(descriptor, bytes, length / 2)
            errno = code
            return -1
        }
        calls.sync = { descriptor in
            guard count.next() == number else { return fdatasync(descriptor) }
            errno = code
            return -1
        }
        calls.reserve = { space, descriptor in
            guard count.next() == number else { return DurableFile.reserveSpace(bytes: space, for: descriptor) }
            errno = code
            return -1
        }
        return calls
    }

    private final class Counter: Sendable {
        private let count = Mutex(0)
        func next() -> Int {
            count.withLock { count in
                count += 1
                return count
            }
        }
    }
}

extension EventLoop {
    func run(_ body: @escaping @Sendable () -> Void) async {
        let _: Bool = await wait { done in
            body()
            done(true)
        }
    }
}
