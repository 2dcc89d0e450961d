import ApusPrimitives
import Foundation
import Logging
import Testing

@testable import ApusNodeCore

/// What tasks leave in the work folder.
@Suite struct WorkFilesTests {
    private static let day: TimeInterval = 86_400
    private static let task = "019b2f4e-0000-7000-8000-000000000000"

    /// - Parameter files: their names below the folder, and how many days ago they were changed. Each has 100 bytes.
    private func withFolder(_ files: [String: Double], _ body: (URL, _ now: Date) throws -> Void) throws {
        let folder = FileManager.default.temporaryDirectory.appending(path: "apus-work-\(UUID().uuidString)")
        defer { _ = try? FileManager.default.removeItem(at: folder) }  // It lies in the temporary directory.
        let now = Date()
        for (name, days) in files {
            let file = folder.appending(path: name)
            try FileManager.default.createDirectory(
                at: file.deletingLastPathComponent(), withIntermediateDirectories: true)
            try Data(repeating: 7, count: 100).write(to: file)
            try FileManager.default.setAttributes(
                [.modificationDate: now - days * Self.day], ofItemAtPath: file.path)
        }
        try body(folder, now)
    }

    /// Looks until the clock is believed.
    private func look(_ work: WorkFiles, _ now: Date) {
        for hours in [1, 0] as [Int64] {
            work.scan(at: now - Double(hours) * 3600, .zero + .seconds(Int64(now.timeIntervalSince1970) - hours * 3600))
        }
    }

    private func names(_ folder: URL) throws -> [String] {
        try FileManager.default.subpathsOfDirectory(atPath: folder.path).filter { $0.contains(".") }.sorted()
    }

    @Test func oldFilesOfTasksGoAndAllOthersStay() throws {
        let files = [
            ".removal-since": 90, "images/\(Self.task).png": 31, "images/\(Self.task).jpeg": 29, "images/logo.png": 400,
            "images/.logo.tmp": 9,
            "outbox/\(Self.task).eml": 31, "report.csv": 400, "images/.\(Self.task).1.2.3.node-1.tmp": 1.1,
            "outbox/.\(Self.task).1.2.3.node-1.tmp": 0.9,
        ]
        try withFolder(files) { folder, now in
            let work = WorkFiles(folder.path, age: .seconds(30 * 86_400), logger: Logger(label: "test"))
            look(work, now)
            let names = try names(folder)
            #expect(
                names == [
                    ".removal-since", "images/.logo.tmp", "images/\(Self.task).jpeg", "images/logo.png",
                    "outbox/.\(Self.task).1.2.3.node-1.tmp", "report.csv",
                ])
            #expect(work.sizes.bytes.map(\.bytes) == [100, 100])
            #expect(work.sizes.free > 0 && work.sizes.free < .max)
        }
    }

    /// An upgrade removes nothing at once.
    @Test func whatWasThereBeforeStaysForTheWholeTimeOnceMore() throws {
        try withFolder(["images/\(Self.task).png": 400]) { folder, now in
            let work = WorkFiles(folder.path, age: .seconds(30 * 86_400), logger: Logger(label: "test"))
            for (days, isThere) in [(0, true), (29, true), (31, false)] {
                look(work, now + Double(days) * Self.day)
                let names = try names(folder)
                #expect(names.contains("images/\(Self.task).png") == isThere, "day \(days)")
            }
        }
    }

    @Test func withoutAnAgeOnlyPartsGo() throws {
        try withFolder(["images/\(Self.task).png": 4000, "images/.\(Self.task).1.2.3.n.tmp": 2]) { folder, now in
            let work = WorkFiles(folder.path, age: nil, logger: Logger(label: "test"))
            look(work, now)
            let names = try names(folder)
            #expect(names == ["images/\(Self.task).png"])
        }
    }

    @Test func aClockThatJumpsMakesNothingOldAtOnce() throws {
        try withFolder([".removal-since": 90, "images/\(Self.task).png": 1]) { folder, now in
            let work = WorkFiles(folder.path, age: .seconds(30 * 86_400), logger: Logger(label: "test"))
            look(work, now)
            let instant = Instant.zero + .seconds(Int64(now.timeIntervalSince1970))
            for (minutes, isThere) in [(10, true), (60, true), (70, false)] {
                work.scan(at: now + 60 * Double(minutes) + 100 * Self.day, instant + .seconds(Int64(60 * minutes)))
                let names = try names(folder)
                #expect((names.count == 2) == isThere, "after \(minutes) minutes")
            }
        }
    }
}

/// What outcomes will take in the registry.
@Suite struct RegistryNeedTests {
    @Test func itFollowsFromTheLastMinute() {
        var need = RegistryMemoryEstimate()
        #expect(need.bytes(at: .zero) == 0)
        // Ten a second of 500 bytes and as much around them, for an hour each.
        for tenth in 0..<1200 as Range<Int64> {
            need.record(500, for: .seconds(3600), at: .zero + .milliseconds(100 * tenth))
        }
        let bytes = need.bytes(at: .zero + .seconds(120))
        #expect(abs(bytes / 36_000_000 - 1) < 0.05)
        #expect(need.bytes(at: .zero + .seconds(600)) == 0)
    }
}
