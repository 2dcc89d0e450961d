import ApusEventLoop
import ApusJournal
import ApusMutator
import ApusPrimitives
import Glibc
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct VirtualDiskTests {
    private func makeDisk(_ seed: UInt64) -> VirtualDisk { VirtualDisk(settings: DiskSettings(), seed: seed) }

    private func apply(_ disk: VirtualDisk, _ operations: FileOperation...) throws {
        for operation in operations { try disk.apply(operation) }
    }

    @Test func syncedDataSurvivesPowerLoss() throws {
        for seed in UInt64(1)...200 {
            let disk = makeDisk(seed)
            try apply(
                disk, .create("a", reserving: 0), .append("a", [1, 2, 3]), .sync("a"), .syncDirectory,
                .append("a", [4, 5, 6]))
            disk.losePower()
            let bytes = try #require(disk.contents(ofFileNamed: "a"), "seed \(seed)")
            #expect(bytes.starts(with: [1, 2, 3]) && bytes.count <= 6, "seed \(seed): \(bytes)")
        }
    }

    @Test func unsyncedWritesCanBeLostKeptOrTorn() throws {
        var lengths: Set<Int> = []
        var contents: Set<[UInt8]> = []
        for seed in UInt64(1)...500 {
            let disk = makeDisk(seed)
            try apply(disk, .create("a", reserving: 0), .syncDirectory)
            for number in UInt8(1)...4 { try disk.apply(.append("a", [number, number, number])) }
            disk.losePower()
            let bytes = try #require(disk.contents(ofFileNamed: "a"))
            lengths.insert(bytes.count)
            contents.insert(bytes)
            let whole: [UInt8] = [1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4]
            // Any byte that differs from the written data must be zero.
            for (index, byte) in bytes.enumerated() { #expect(byte == whole[index] || byte == 0, "seed \(seed)") }
        }
        #expect(lengths == Set(0...12))
        #expect(contents.contains([1, 1, 1, 2, 0]))
    }

    @Test func unsyncedTruncationCanBeUndone() throws {
        var contents: Set<[UInt8]> = []
        for seed in UInt64(1)...100 {
            let disk = makeDisk(seed)
            try apply(
                disk, .create("a", reserving: 0), .append("a", [1, 2, 3, 4]), .sync("a"), .syncDirectory,
                .truncate("a", to: 2), .append("a", [9]))
            #expect(disk.contents(ofFileNamed: "a") == [1, 2, 9])
            #expect(disk.durableByteCount(ofFileNamed: "a") == 2)
            disk.losePower()
            contents.insert(try #require(disk.contents(ofFileNamed: "a")))
        }
        #expect(contents.isSuperset(of: [[1, 2, 3, 4], [1, 2], [1, 2, 9]]))
        #expect(contents.isSubset(of: [[1, 2, 3, 4], [1, 2], [1, 2, 9], [1, 2, 0]]))
    }

    @Test func directoryChangesCanBeLostUntilSynced() throws {
        var seen: Set<String> = []
        for seed in UInt64(1)...200 {
            let disk = makeDisk(seed)
            try apply(disk, .create("a", reserving: 0), .create("b", reserving: 0), .syncDirectory)
            try apply(disk, .create("c", reserving: 0), .rename("a", to: "d"), .remove("b"))
            #expect(disk.files.map(\.name) == ["c", "d"])
            disk.losePower()
            seen.insert(disk.files.map(\.name).joined())
        }
        // The outcomes include every prefix of the operations, and also states that match no prefix.
        #expect(seen.isSuperset(of: ["ab", "abc", "bcd", "cd"]))
        #expect(seen.contains("a") || seen.contains("bd") || seen.contains("d"))
    }

    @Test func processExitLosesNoWrittenData() throws {
        let fixture = ProcessFixture()
        let disk = makeDisk(1)
        let volume = VirtualVolume(disk, process: fixture.process)
        let events = EventRecorder()
        fixture.process.execute {
            volume.perform([.create("a", reserving: 0), .append("a", [1, 2, 3])]) { _ in events.add("done") }
        }
        fixture.run(.seconds(1))
        var random = SeededGenerator(seed: 1)
        fixture.process.markDying()
        volume.interruptPendingOperations(using: &random)
        fixture.process.drainJobs()
        #expect(events.all == ["done"])
        #expect(disk.contents(ofFileNamed: "a") == [1, 2, 3])
    }

    @Test func killAppliesAPrefixOfPendingOperationsAndFailsAllCallers() throws {
        var seen: Set<[UInt8]?> = []
        for seed in UInt64(1)...200 {
            let fixture = ProcessFixture(seed: seed)
            let disk = makeDisk(seed)
            let volume = VirtualVolume(disk, process: fixture.process)
            let events = EventRecorder()
            fixture.process.execute {
                volume.perform([.create("a", reserving: 0), .append("a", [1, 2]), .append("a", [3])]) { result in
                    if case .failure = result { events.add("first") }
                }
                volume.perform([.append("a", [4])]) { if case .failure = $0 { events.add("second") } }
                volume.replace("v", with: [7]) { if case .failure = $0 { events.add("replace") } }
                volume.replace("v", with: [8]) { if case .failure = $0 { events.add("replace") } }
            }
            fixture.run(.microseconds(20))
            #expect(events.all == [])
            var random = SeededGenerator(seed: seed)
            fixture.process.markDying()
            volume.interruptPendingOperations(using: &random)
            fixture.process.drainJobs()
            #expect(events.all == ["first", "second", "replace", "replace"])
            seen.insert(disk.contents(ofFileNamed: "a"))
            // A file replacement is applied completely or not at all.
            #expect(disk.contents(ofFileNamed: "v") == nil || disk.contents(ofFileNamed: "v") == [7], "seed \(seed)")
        }
        #expect(seen == [nil, [], [1], [1, 2], [1, 2, 3]])
    }

    @Test func fileReplacementIsAtomic() throws {
        var seen: Set<[UInt8]> = []
        for seed in UInt64(1)...200 {
            let fixture = ProcessFixture(seed: seed)
            let disk = makeDisk(seed)
            let volume = VirtualVolume(disk, process: fixture.process)
            try volume.replaceBlocking("v", with: [1, 1])
            fixture.process.execute { volume.replace("v", with: [2, 2, 2]) { _ in } }
            fixture.run(.microseconds(Int64(seed) * 10))
            var random = SeededGenerator(seed: seed)
            fixture.process.markDying()
            volume.interruptPendingOperations(using: &random)
            fixture.process.drainJobs()
            disk.losePower()
            let bytes = try #require(disk.contents(ofFileNamed: "v"))
            #expect([[1, 1], [2, 2, 2]].contains(bytes), "seed \(seed)")
            seen.insert(bytes)
        }
        #expect(seen.count == 2)
    }

    @Test func operationsRunInOrderAndReplacementsAreCoalesced() {
        let fixture = ProcessFixture()
        let disk = makeDisk(1)
        let volume = VirtualVolume(disk, process: fixture.process)
        let events = EventRecorder()
        fixture.process.execute {
            volume.perform([.create("a", reserving: 0)]) { _ in events.add("created") }
            volume.perform([.append("a", [1]), .sync("a")]) { _ in events.add("written") }
            volume.perform([.append("b", [1]), .append("a", [2])]) { result in
                if case .failure(let failure) = result { events.add("\(failure.index) \(failure.error.code)") }
            }
            for byte in UInt8(1)...4 {
                volume.replace("v", with: [byte]) { _ in
                    events.add("v\(byte): \(disk.contents(ofFileNamed: "v") ?? [])")
                }
            }
        }
        fixture.run(.seconds(1))
        #expect(events.all.filter { !$0.hasPrefix("v") } == ["created", "written", "0 \(ENOENT)"])
        #expect(events.all.filter { $0.hasPrefix("v") } == ["v1: [1]", "v2: [4]", "v3: [4]", "v4: [4]"])
        #expect(disk.contents(ofFileNamed: "a") == [1])
    }

    @Test func fullDiskRejectsUnreservedWrites() throws {
        let disk = makeDisk(1)
        disk.settings.capacity = 100
        try apply(disk, .create("a", reserving: 60), .append("a", [UInt8](repeating: 1, count: 50)))
        #expect(disk.usedBytes == 60)
        #expect(throws: SystemError(operation: "create b", code: ENOSPC)) {
            try disk.apply(.create("b", reserving: 41))
        }
        try apply(disk, .create("b", reserving: 0), .append("b", [UInt8](repeating: 2, count: 40)))
        // Writes to reserved space succeed. A write that does not fit is applied partially.
        try disk.apply(.append("a", [UInt8](repeating: 1, count: 10)))
        #expect(throws: SystemError.self) { try disk.apply(.append("b", [3])) }
        #expect(disk.contents(ofFileNamed: "a")?.count == 60)
        #expect(disk.contents(ofFileNamed: "b")?.count == 40)
        disk.settings.capacity = 102
        #expect(throws: SystemError.self) { try disk.apply(.append("b", [3, 3, 3])) }
        #expect(disk.contents(ofFileNamed: "b")?.count == 42)
    }

    @Test(arguments: 0..<5) func onlyTheSelectedOperationFails(_ nth: Int) {
        let disk = makeDisk(7)
        let operations: [FileOperation] = [
            .create("a", reserving: 0), .append("a", [1]), .sync("a"), .append("a", [2]), .syncDirectory,
        ]
        disk.scheduleFailure(afterOperationCount: nth)
        var failed: [Int] = []
        for (index, operation) in operations.enumerated() {
            do throws(SystemError) { try disk.apply(operation) } catch {
                failed.append(index)
                #expect(error.code == (index == nth ? EIO : ENOENT))
            }
        }
        #expect(failed.first == nth)
        #expect(nth == 0 || failed.count == 1)
    }

    @Test func laterSyncDoesNotPersistDataOfAFailedSync() throws {
        var lengths: Set<Int> = []
        for seed in UInt64(1)...100 {
            let disk = makeDisk(seed)
            try apply(disk, .create("a", reserving: 0), .syncDirectory, .append("a", [1, 2]))
            disk.scheduleFailure(afterOperationCount: 0)
            #expect(throws: SystemError.self) { try disk.apply(.sync("a")) }
            try disk.apply(.sync("a"))
            disk.losePower()
            lengths.insert(disk.contents(ofFileNamed: "a")?.count ?? -1)
        }
        #expect(lengths.contains(0))
    }

    @Test func bitsFlipOnlyInTheSelectedRegion() throws {
        let disk = makeDisk(3)
        try apply(
            disk, .create("a", reserving: 0), .append("a", [0, 0]), .sync("a"), .syncDirectory, .append("a", [0, 0, 0]))
        var offsets: [VirtualDisk.Part: Set<Int>] = [:]
        for part in VirtualDisk.Part.allCases {
            for _ in 0..<100 {
                let before = try #require(disk.contents(ofFileNamed: "a"))
                let flip = try #require(disk.flipBit(in: part))
                var expected = before
                expected[flip.offset] ^= 1 << UInt8(flip.bit)
                #expect(disk.contents(ofFileNamed: "a") == expected)
                offsets[part, default: []].insert(flip.offset)
            }
        }
        #expect(offsets == [.durable: [0, 1], .unsynced: [2, 3, 4]])
        #expect(disk.flipBit(in: .durable, ofFileNamed: "b") == nil)
    }

    @Test func wipedDiskIsEmpty() throws {
        let disk = makeDisk(1)
        try apply(disk, .create("a", reserving: 5), .append("a", [1]), .sync("a"), .syncDirectory)
        disk.wipe()
        #expect(disk.files.isEmpty)
        #expect(disk.usedBytes == 0)
        disk.losePower()
        #expect(disk.files.isEmpty)
    }
}
