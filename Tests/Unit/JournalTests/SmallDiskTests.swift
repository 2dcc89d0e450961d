import ApusEventLoop
import ApusPrimitives
import Foundation
import Glibc
import Synchronization
import Testing

@testable import ApusJournal

/// Runs the journal on a 1 MiB tmpfs until the file system is full.
struct SmallDiskTests {
    private static func run(_ program: String, _ arguments: [String]) -> Bool {
        let process = Process()
        process.executableURL = URL(fileURLWithPath: program)
        process.arguments = arguments
        process.standardError = FileHandle.nullDevice
        process.standardOutput = FileHandle.nullDevice
        guard (try? process.run()) != nil else { return false }  // A missing program counts as failure.
        process.waitUntilExit()
        return process.terminationStatus == 0
    }

    private static func mount(_ directory: String) -> Bool {
        run("/bin/mount", ["-t", "tmpfs", "-o", "size=1m", "tmpfs", directory])
    }

    /// Whether this process is permitted to mount file systems.
    static let canMount: Bool = {
        let directory = NSTemporaryDirectory() + "apus-mount-\(UUID().uuidString)"
        guard mkdir(directory, 0o700) == 0 else { return false }
        defer { rmdir(directory) }
        return mount(directory) && run("/bin/umount", [directory])
    }()

    @Test(
        .enabled(if: canMount, "mounting a tmpfs requires privileges"), .timeLimit(.minutes(2))
    )
    func journalSurvivesRealFullDisk() async throws {
        try await withTemporaryDirectory { parent in
            let directory = parent + "/disk"
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
            try #require(Self.mount(directory))
            defer { _ = Self.run("/bin/umount", [directory]) }
            let events = Mutex<[Bool]>([])
            let durable = Mutex(0)
            var appended = 0
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, JournalSettings(segmentBytes: 256 << 10)) { event in
                    switch event {
                    case .full: events.withLock { $0.append(true) }
                    case .spaceAvailable: events.withLock { $0.append(false) }
                    case .failed, .clockCorrectionFailed, .damaged, .snapshotEnded: break
                    }
                }
                /// Appends 10 KiB. Returns true once the record is durable, and false if the journal has no space for
                /// it.
                func append() async -> Bool {
                    appended += 1
                    return await loop.wait { done in
                        guard journal.value.append([UInt8](repeating: 1, count: 10_240)) else { return done(false) }
                        journal.value.whenDurable { isDurable in if isDurable { durable.withLock { $0 += 1 } } }
                        let isResolved = Mutex(false)
                        journal.value.whenDurable { isDurable in
                            if isResolved.withLock({ isResolved in
                                defer { isResolved = true }
                                return !isResolved
                            }) {
                                done(isDurable)
                            }
                        }
                        // A record that is not durable yet may only be waiting for a slow write.
                        @Sendable func scheduleSpaceCheck() {
                            _ = loop.schedule(after: .milliseconds(300)) {
                                if isResolved.withLock({ $0 }) { return }
                                guard journal.value.isWaitingForSpace else { return scheduleSpaceCheck() }
                                isResolved.withLock { $0 = true }
                                done(false)
                            }
                        }
                        scheduleSpaceCheck()
                    }
                }
                while await append() { if appended > 200 { break } }
                #expect(appended < 110, "the 1 MiB disk is full")
                let isFull: Bool = await loop.wait { $0(journal.value.isFull) }
                #expect(isFull)
                #expect(events.withLock { $0.first } == true)
                // Every acknowledged record is on disk, although the disk is completely full.
                let records = try Journal.countRecordsReadOnly(directory)
                #expect(records == durable.withLock { $0 } && records == appended - 1)

                // Free up space by enlarging the file system.
                #expect(Self.run("/bin/mount", ["-o", "remount,size=8m", directory]))
                let isDurable: Bool = await loop.wait { journal.value.whenDurable($0) }
                #expect(isDurable)
                let isFullAfter: Bool = await loop.wait { $0(journal.value.isFull) }
                #expect(!isFullAfter)
                #expect(await append())
                let isClosed: Bool = await loop.wait { journal.value.close($0) }
                #expect(isClosed)
            }
            #expect(try Journal.records(directory).count == appended)
        }
    }
}

extension Journal {
    /// Whether records are queued on a full disk, with no write in progress or scheduled.
    var isWaitingForSpace: Bool { isFull && !queue.isEmpty && !isBusy && !isFlushScheduled }

    /// Counts the records in the directory of a running journal, without modifying any file.
    static func countRecordsReadOnly(_ directory: String) throws -> Int {
        let inspection = try JournalInspection(DiskVolume(directory))
        if let rejection = inspection.rejection { throw rejection }
        return inspection.segments.reduce(0) { $0 + $1.records }
    }
}
