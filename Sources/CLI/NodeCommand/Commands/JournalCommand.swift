import ApusClientCommands
import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ArgumentParser
import Foundation

struct JournalCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "journal",
        abstract: "Inspect or repair the data directory of a stopped node.",
        subcommands: [InspectJournalCommand.self, RepairJournalCommand.self])

    struct InspectJournalCommand: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "inspect",
            abstract: "Verify a journal, and the files `node` and `view`, without changing them.",
            discussion: "Exits with 0 if nothing is damaged and the node can read every record, and with 1 otherwise.")

        @OptionGroup var target: JournalTarget

        @Flag(help: "Print the result as JSON.")
        var json = false

        func run() throws {
            let dataDirectory = try target.lockDataDirectory()
            defer { dataDirectory.lock.release() }
            let inspection = try dataDirectory.inspectJournal()
            let unreadable = dataDirectory.unreadableRecords(given: inspection)
            let document = JournalDocument(inspection, unreadable: unreadable, in: dataDirectory)
            if json {
                try printJSON(encoding: document)
            } else {
                printParagraph(
                    inspection.reportText(unreadableFiles: dataDirectory.problems + unreadable.map(\.text)).trimmed)
            }
            if !document.intact { throw ExitCode(1) }
        }
    }

    struct RepairJournalCommand: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "repair",
            abstract: "Restore damaged files, skip unreadable records, or move a damaged journal aside.",
            discussion: """
                No files are deleted. Without --yes, this command only explains what it would do, and exits with 1.
                """)

        @OptionGroup var target: JournalTarget

        @Flag(help: "Perform the repair.")
        var yes = false

        @Flag(help: "Print the result as JSON.")
        var json = false

        func run() throws {
            var dataDirectory = try target.lockDataDirectory()
            defer { dataDirectory.lock.release() }
            let inspection = try dataDirectory.inspectJournal()
            let unreadable = dataDirectory.unreadableRecords(given: inspection)
            let journal = JournalDocument(inspection, unreadable: unreadable, in: dataDirectory)
            var result = RepairDocument(journal: journal)
            printMessage(inspection.reportText(unreadableFiles: dataDirectory.problems + unreadable.map(\.text)))
            let hasDamagedFiles = !dataDirectory.repair.damagedFiles.isEmpty
            if hasDamagedFiles {
                result.action = .restoreFiles
                try restoreFiles(in: &dataDirectory)
            }
            let isJournalUsable = inspection.rejection == nil && unreadable.isEmpty && dataDirectory.journalLoss == nil
            if unreadable.contains(where: { $0.segment > 0 }), dataDirectory.journalLoss == nil {
                result.action = .skipRecords
                try skipUnreadableRecords(unreadable, in: &dataDirectory)
            } else if isJournalUsable, hasDamagedFiles || inspection.segments.isEmpty {
                printMessage(inspection.segments.isEmpty ? "There is no journal to repair." : "The journal is kept.")
            } else {
                result.action = .moveJournal
                if yes {
                    result.movedTo = try setJournalAside(in: &dataDirectory)
                } else {
                    printMessage(repairExplanation(for: dataDirectory, isJournalIntact: journal.intact))
                }
            }
            result.performed = yes && result.action != .nothing
            if json { try printJSON(encoding: result) }
            if !yes, result.action != .nothing { throw ExitCode(1) }
        }

        private func printMessage(_ text: String) { if !json { printParagraph(text) } }

        private func restoreFiles(in dataDirectory: inout LockedDataDirectory) throws {
            let name = dataDirectory.owner.name
            if dataDirectory.repair.hasLostView {
                printMessage(
                    """
                    No copy of `view` is intact, so \(name) loses its quorum vote and rejoins its cluster with its tasks. If it
                    was the only node, it starts a new cluster with these tasks, but without the queue settings, schedules and
                    API tokens. If the other nodes have no quorum without this vote, run `apus recover --yes` there.
                    """)
            }
            guard yes else { return printMessage("Run this command again with --yes to rewrite `node` and `view`.") }
            try dataDirectory.repair.restoreFiles()
            printMessage("Rewrote the files `node` and `view` of \(name).")
        }

        /// Moves the journal into a subdirectory, and returns the path of that subdirectory.
        private func setJournalAside(in dataDirectory: inout LockedDataDirectory) throws -> String {
            let now = Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000))
            let moved = try dataDirectory.repair.setJournalAside(at: now)
            let path = "\(dataDirectory.path)/\(moved.directory)"
            printMessage("Moved \(pluralize(moved.files.count, "file")) to \(path).")
            printMessage(
                "Start \(dataDirectory.owner.name) again. It will rejoin without tasks and receive new replicas from its peers."
            )
            return path
        }

        private func skipUnreadableRecords(
            _ records: [StoredLedgers.Unreadable], in dataDirectory: inout LockedDataDirectory
        )
            throws
        {
            let (name, skipped) = (dataDirectory.owner.name, pluralize(records.count, "unreadable record"))
            guard yes else {
                return printMessage(
                    """
                    The repair makes \(name) skip \(skipped). Only the skipped changes are lost, and replicas on
                    other nodes take precedence over the repaired data. If another node has a replica of the same tasks, do not
                    repair: \(name) will fetch that replica automatically. Otherwise, run this command again with --yes.
                    """)
            }
            // Repeat until no unreadable record remains, because skipping one record can reveal another unreadable
            // record of the same ledger.
            var rest = records
            while !rest.isEmpty {
                try dataDirectory.repair.skipRecords(rest)
                rest = try StoredNode.unreadableRecords(in: dataDirectory.volume, owner: dataDirectory.owner)
            }
            printMessage(
                "Start \(name) again. It will skip the unreadable \(records.count == 1 ? "record" : "records").")
        }

        private func repairExplanation(for dataDirectory: LockedDataDirectory, isJournalIntact: Bool) -> String {
            let name = dataDirectory.owner.name
            let intact =
                isJournalIntact
                ? "The journal's checksums are valid. Repair it only if \(name) still fails to start.\n" : ""
            return intact + """
                The repair moves the journal to \(dataDirectory.path)/damaged-TIME without deleting anything. Afterward:
                  - \(name) starts as if it had a new disk. It keeps its name and its quorum vote, but has no tasks.
                  - Its peers replicate tasks to it again automatically.
                  - Tasks without a replica on another node are lost, and `apus status` reports the loss. This happens if
                    they were submitted while there was only one node, or if the other replica's disk is also lost.
                Start the other nodes, wait until `apus status` shows them alive, then run this command again with --yes.
                """
        }
    }
}

/// The argument that selects a journal: a data directory, or the number of a local node.
struct JournalTarget: ParsableArguments {
    @Argument(
        help: ArgumentHelp("A node's data directory, or the number of a local node: 2 for node-2.", valueName: "node"))
    var node: String

    /// Locks the data directory, so that no node starts on it while the command runs.
    func lockDataDirectory() throws -> LockedDataDirectory {
        let path: String
        if let index = Int(node) {
            path = try LocalClusterDirectory().dataDirectory(ofNodeNumber: index)
        } else {
            path = node
        }
        return try LockedDataDirectory(path)
    }
}

/// A node's data directory, locked so that the node cannot run.
struct LockedDataDirectory {
    let path: String
    let lock: DirectoryLock
    let volume: DiskVolume
    var repair: DataDirectoryRepair
    /// Why the journal must be moved aside whatever it contains, or nil if there is no such reason.
    let journalLoss: String?

    var owner: StoreHolder { repair.journalOwner }
    /// The problems that a check of the journal's segments does not find.
    var problems: [String] { repair.damagedFiles + [journalLoss].compactMap(\.self) }

    init(_ path: String) throws {
        self.path = path
        volume = DiskVolume(path)
        do {
            // Check that this is a data directory before locking it. Locking creates a file, which must not happen in
            // an unrelated directory whose path was typed by mistake.
            let notData = CommandFailure(
                "\(path) is not the data directory of a node: it has neither a valid file `node` nor a journal")
            guard try DataDirectoryRepair(volume, seed: 0) != nil else { throw notData }
            lock = try DirectoryLock(path)
            guard let repair = try DataDirectoryRepair(volume, seed: .random(in: .min ... .max)) else { throw notData }
            self.repair = repair
            journalLoss = try repair.journalLoss()
        } catch let conflict as DirectoryLock.Conflict {
            let process = conflict.holderPID.map { "process \($0)" } ?? "another process"
            throw CommandFailure("\(path) is in use by \(process); stop that node first")
        } catch let error as SystemError {
            throw CommandFailure(error.description)
        } catch let error as StoredNodeError {
            throw CommandFailure("\(path): \(error)")
        }
    }

    /// Returns the journal records that the node would fail to read at startup. If the whole journal is unusable,
    /// returns a single entry whose segment number is 0, which no real segment has.
    func unreadableRecords(given inspection: JournalInspection) -> [StoredLedgers.Unreadable] {
        guard inspection.rejection == nil, !inspection.segments.isEmpty else { return [] }
        do {
            return try StoredNode.unreadableRecords(in: volume, owner: owner)
        } catch {
            return [StoredLedgers.Unreadable(ledger: LedgerID(0), segment: 0, offset: 0, description: "\(error)")]
        }
    }

    func inspectJournal() throws -> JournalInspection {
        do throws(SystemError) {
            return try JournalInspection(volume, expectedOwner: owner)
        } catch {
            throw CommandFailure("cannot read the journal in \(path): \(error)")
        }
    }
}

extension StoredLedgers.Unreadable {
    fileprivate var text: String {
        segment == 0
            ? "The node cannot start with this journal: \(description)"
            : "The node will start, but cannot load some of its tasks (ledger \(ledger)): \(description)"
    }
}

/// The output of `journal inspect --json`.
struct JournalDocument: Encodable {
    struct Segment: Encodable {
        var file: String
        var bytes: Int
        var intactBytes: Int
        var records: Int
        var damage: String?
    }

    var node: String
    var directory: String
    /// Whether nothing is damaged and the node can read every record.
    var intact: Bool
    var problems: [String]
    var segments: [Segment]

    init(_ inspection: JournalInspection, unreadable: [StoredLedgers.Unreadable], in dataDirectory: LockedDataDirectory)
    {
        node = "\(dataDirectory.owner.name)"
        directory = dataDirectory.path
        problems = dataDirectory.problems + (inspection.rejection.map { ["\($0)"] } ?? []) + unreadable.map(\.text)
        intact = problems.isEmpty
        segments = inspection.segments.map {
            Segment(file: $0.file, bytes: $0.bytes, intactBytes: $0.intactBytes, records: $0.records, damage: $0.flaw)
        }
    }
}

/// The output of `journal repair --json`.
struct RepairDocument: Encodable {
    enum Action: String, Encodable {
        case nothing = "none"
        case restoreFiles = "restore_files"
        case skipRecords = "skip_records"
        case moveJournal = "move_journal"
    }

    /// The state of the journal before the repair.
    var journal: JournalDocument
    var action = Action.nothing
    var performed = false
    var movedTo: String?
}
