import ApusEventLoop
import ApusJournal
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// Which directories `journal inspect` and `journal repair` accept, and what they change.
struct JournalCommandTests {
    /// Runs `body` with a data directory that contains only a node's identity file.
    private func withDataDirectory(_ body: (String) throws -> Void) throws {
        let directory = try TemporaryDirectory()
        let identity = "apus 1\nname node-2\ncluster local\ndisk 00000000000000aa\nstore 00000000000000bb\n"
        try identity.write(toFile: directory.path + "/node", atomically: true, encoding: .utf8)
        try withExtendedLifetime(directory) { try body(directory.path) }
    }

    private func errorMessage(opening path: String) -> String {
        do {
            _ = try LockedDataDirectory(path)
            return ""
        } catch let failure as CommandFailure {
            return failure.message
        } catch {
            return "\(type(of: error)): \(error)"
        }
    }

    @Test func openingDataDirectoryReadsNodeIdentity() throws {
        try withDataDirectory { path in
            let directory = try LockedDataDirectory(path)
            #expect(directory.owner.name.rawValue == "node-2")
            #expect(directory.owner.store.rawValue == 0xBB)
            #expect(try directory.inspectJournal().segments.isEmpty)
            directory.lock.release()
        }
    }

    @Test func directoryOfRunningNodeIsRejected() throws {
        try withDataDirectory { path in
            let lock = try DirectoryLock(path)
            #expect(errorMessage(opening: path) == "\(path) is in use by process \(getpid()); stop that node first")
            lock.release()
            #expect(errorMessage(opening: path) == "")
        }
    }

    @Test func unrelatedDirectoryIsRejectedAndLeftUntouched() throws {
        let directory = try TemporaryDirectory()
        #expect(errorMessage(opening: directory.path).contains("is not the data directory of a node"))
        #expect(
            try FileManager.default.contentsOfDirectory(atPath: directory.path).isEmpty, "no lock file is left behind")
        try "something else".write(toFile: directory.path + "/node", atomically: true, encoding: .utf8)
        #expect(errorMessage(opening: directory.path).contains("is not the data directory of a node"))
        #expect(errorMessage(opening: directory.path + "/none").contains("none"))
    }

    @Test func jsonReportsADamagedJournal() throws {
        try withDataDirectory { path in
            try Data(repeating: 7, count: 4096).write(to: URL(filePath: path + "/journal-0000000000000001"))
            let directory = try LockedDataDirectory(path)
            defer { directory.lock.release() }
            let document = JournalDocument(try directory.inspectJournal(), unreadable: [], in: directory)
            #expect(document.node == "node-2" && !document.intact)
            #expect(document.problems.count == 2 && document.problems[0] == "the file `view` is missing")
        }
    }

    @Test func repairMovesDamagedJournalOnlyWithYesFlag() throws {
        try withDataDirectory { path in
            let segment = "journal-0000000000000001"
            try Data(repeating: 7, count: 4096).write(to: URL(filePath: path + "/" + segment))
            #expect(throws: (any Error).self) { try JournalCommand.RepairJournalCommand.parse([path]).run() }
            #expect(FileManager.default.fileExists(atPath: path + "/" + segment))
            #expect(throws: (any Error).self) { try JournalCommand.InspectJournalCommand.parse([path]).run() }

            try JournalCommand.RepairJournalCommand.parse([path, "--yes"]).run()
            let left = try FileManager.default.contentsOfDirectory(atPath: path).sorted()
            #expect(left[0].hasPrefix("damaged-") && !left.contains(segment))
            #expect(Set(left).isSuperset(of: ["node", "node.copy", "view", "view.copy"]), "\(left)")
            let moved = try FileManager.default.contentsOfDirectory(atPath: path + "/" + left[0])
            #expect(moved == [segment])
            try JournalCommand.InspectJournalCommand.parse([path]).run()
        }
    }
}
