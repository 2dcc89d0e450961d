import ApusPrimitives
import Foundation
import Logging
import Testing

@testable import ApusNodeCore

/// Tests the cleanup of files that tasks leave in the work directory.
@Suite struct WorkFilesTests {
    private static let day: TimeInterval = 86_400
    private static let task = "019b2f4e-0000-7000-8000-000000000000"

    /// Runs `body` with a temporary directory that contains the given files, each 100 bytes long.
    /// - Parameter files: The relative path of each file, and how many days ago it was modified.
    private func withDirectory(_ files: [String: Double], _ body: (URL, _ now: Date) throws -> Void) throws {
        let directory = FileManager.default.temporaryDirectory.appending(path: "apus-work-\(UUID().uuidString)")
        defer { _ = try? FileManager.default.removeItem(at: directory) }  // Best-effort cleanup.
        let now = Date()
        for (name, days) in files {
            let file = directory.appending(path: name)
            try FileManager.default.createDirectory(
                at: file.deletingLastPathComponent(), withIntermediateDirectories: true)
            try Data(repeating: 7, count: 100).write(to: file)
            try FileManager.default.setAttributes(
                [.modificationDate: now - days * Self.day], ofItemAtPath: file.path)
        }
        try body(directory, now)
    }

    /// Scans twice, an hour apart, because the wall clock is trusted only after it has been stable.
    private func runCleanup(_ work: WorkFiles, _ now: Date) {
        for hours in [1, 0] as [Int64] {
            work.deleteExpiredFilesAndMeasureUsage(
                at: now - Double(hours) * 3600,
                monotonicTime: .zero + .seconds(Int64(now.timeIntervalSince1970) - hours * 3600))
        }
    }

    private func names(_ directory: URL) throws -> [String] {
        try FileManager.default.subpathsOfDirectory(atPath: directory.path).filter { $0.contains(".") }.sorted()
    }

    @Test func onlyOldTaskFilesAreRemoved() throws {
        let files = [
            ".removal-since": 90, "images/\(Self.task).png": 31, "images/\(Self.task).jpeg": 29, "images/logo.png": 400,
            "images/.logo.tmp": 9,
            "outbox/\(Self.task).eml": 31, "report.csv": 400, "images/.\(Self.task).1.2.3.node-1.tmp": 1.1,
            "outbox/.\(Self.task).1.2.3.node-1.tmp": 0.9,
        ]
        try withDirectory(files) { directory, now in
            let work = WorkFiles(
                directory: directory.path, retention: .seconds(30 * 86_400), logger: Logger(label: "test"))
            runCleanup(work, now)
            let names = try names(directory)
            #expect(
                names == [
                    ".removal-since", "images/.logo.tmp", "images/\(Self.task).jpeg", "images/logo.png",
                    "outbox/.\(Self.task).1.2.3.node-1.tmp", "report.csv",
                ])
            #expect(work.sizes.bytes.map(\.bytes) == [100, 100])
            #expect(work.sizes.free > 0 && work.sizes.free < .max)
        }
    }

    /// An upgrade must not delete existing files immediately.
    @Test func preexistingFilesGetAFullRetentionPeriod() throws {
        try withDirectory(["images/\(Self.task).png": 400]) { directory, now in
            let work = WorkFiles(
                directory: directory.path, retention: .seconds(30 * 86_400), logger: Logger(label: "test"))
            for (days, exists) in [(0, true), (29, true), (31, false)] {
                runCleanup(work, now + Double(days) * Self.day)
                let names = try names(directory)
                #expect(names.contains("images/\(Self.task).png") == exists, "day \(days)")
            }
        }
    }

    @Test func withoutMaxAgeOnlyTemporaryFilesAreRemoved() throws {
        try withDirectory(["images/\(Self.task).png": 4000, "images/.\(Self.task).1.2.3.n.tmp": 2]) { directory, now in
            let work = WorkFiles(directory: directory.path, retention: nil, logger: Logger(label: "test"))
            runCleanup(work, now)
            let names = try names(directory)
            #expect(names == ["images/\(Self.task).png"])
        }
    }

    @Test func clockJumpDoesNotExpireFilesImmediately() throws {
        try withDirectory([".removal-since": 90, "images/\(Self.task).png": 1]) { directory, now in
            let work = WorkFiles(
                directory: directory.path, retention: .seconds(30 * 86_400), logger: Logger(label: "test"))
            runCleanup(work, now)
            let instant = Instant.zero + .seconds(Int64(now.timeIntervalSince1970))
            for (minutes, exists) in [(10, true), (60, true), (70, false)] {
                work.deleteExpiredFilesAndMeasureUsage(
                    at: now + 60 * Double(minutes) + 100 * Self.day,
                    monotonicTime: instant + .seconds(Int64(60 * minutes)))
                let names = try names(directory)
                #expect((names.count == 2) == exists, "after \(minutes) minutes")
            }
        }
    }
}

/// Tests the estimate of the memory that outcomes will use in the registry.
@Suite struct RegistryMemoryEstimateTests {
    @Test func estimateIsBasedOnTheLastMinute() {
        var estimate = RegistryMemoryEstimate()
        #expect(estimate.estimatedBytes(at: .zero) == 0)
        // Ten outcomes arrive per second, each with 1,000 bytes, and each is retained for an hour.
        for tenth in 0..<1200 as Range<Int64> {
            estimate.recordWrite(byteCount: 1000, ttl: .seconds(3600), at: .zero + .milliseconds(100 * tenth))
        }
        let bytes = estimate.estimatedBytes(at: .zero + .seconds(120))
        #expect(abs(bytes / 36_000_000 - 1) < 0.05)
        #expect(estimate.estimatedBytes(at: .zero + .seconds(600)) == 0)
    }
}
