import ApusClientCommands
import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ArgumentParser
import Foundation

struct JournalVerb: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "journal",
        abstract: "Inspect or repair the journal of a stopped node.",
        subcommands: [Inspect.self, Repair.self])

    struct Inspect: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Verify a journal without changing it.",
            discussion: "Exits with 0 if the node can start and read every record, and with 1 otherwise.")

        @OptionGroup var target: JournalTarget

        @Flag(help: "Print the result as JSON.")
        var json = false

        func run() throws {
            let folder = try target.open()
            defer { folder.lock.release() }
            let inspection = try folder.inspect()
            let unreadable = folder.unreadable(inspection)
            let document = JournalDocument(inspection, unreadable: unreadable, in: folder)
            if json {
                try say(encoding: document)
            } else {
                say(paragraph: inspection.text(unreadable: unreadable.map(\.text)).trimmed)
            }
            if !document.intact { throw ExitCode(1) }
        }
    }

    struct Repair: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Skip unreadable records, or move a damaged journal aside.",
            discussion: """
                No files are deleted. Without --yes, this command only explains what it would do, and exits with 1.
                """)

        @OptionGroup var target: JournalTarget

        @Flag(help: "Perform the repair.")
        var yes = false

        @Flag(help: "Print the result as JSON.")
        var json = false

        func run() throws {
            let folder = try target.open()
            defer { folder.lock.release() }
            let inspection = try folder.inspect()
            let unreadable = folder.unreadable(inspection)
            let journal = JournalDocument(inspection, unreadable: unreadable, in: folder)
            var result = RepairDocument(journal: journal)
            show(inspection.text(unreadable: unreadable.map(\.text)))
            let void = try StoredNode.void(in: folder.volume)
            if unreadable.contains(where: { $0.segment > 0 }), void.isEmpty {
                result.action = .skipRecords
                try leaveOut(unreadable, folder)
            } else if inspection.segments.isEmpty, void.isEmpty {
                show("There is no journal to repair.")
            } else {
                result.action = .moveJournal
                if yes {
                    result.movedTo = try moveAside(folder, with: void)
                } else {
                    show(explanation(folder, isIntact: journal.intact))
                }
            }
            result.performed = yes && result.action != .nothing
            if json { try say(encoding: result) }
            if !yes, result.action != .nothing { throw ExitCode(1) }
        }

        private func show(_ text: String) { if !json { say(paragraph: text) } }

        /// - Returns: the directory that now holds the journal.
        private func moveAside(_ folder: JournalFolder, with otherFiles: [String]) throws -> String {
            let now = Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000))
            // Else the file `node` stays: a node that has been a member and finds no journal draws a new store id by itself.
            let aside = try folder.volume.moveJournalAside(others: otherFiles, at: now)
            let path = "\(folder.path)/\(aside.folder)"
            show("Moved \(counted(aside.files.count, "file")) to \(path).")
            show(
                "Start \(folder.owner.name) again. It will rejoin without tasks and receive new replicas from its peers."
            )
            return path
        }

        private func leaveOut(_ records: [StoredLedgers.Unreadable], _ folder: JournalFolder) throws {
            let (name, skipped) = (folder.owner.name, counted(records.count, "unreadable record"))
            guard yes else {
                return show(
                    """
                    The repair makes \(name) skip \(skipped). Only the skipped changes are lost, and replicas on
                    other nodes take precedence over the repaired data. If another node has a replica of the same tasks, do not
                    repair: \(name) will fetch that replica automatically. Otherwise, run this command again with --yes.
                    """)
            }
            // Behind a record there may be the next one of the same ledger.
            var rest = records
            while !rest.isEmpty {
                try StoredNode.leaveOut(rest, of: folder.volume, seed: .random(in: .min ... .max))
                rest = try StoredNode.unreadable(in: folder.volume, owner: folder.owner)
            }
            show("Start \(name) again. It will skip the unreadable \(records.count == 1 ? "record" : "records").")
        }

        private func explanation(_ folder: JournalFolder, isIntact: Bool) -> String {
            let name = folder.owner.name
            let intact =
                isIntact ? "The journal's checksums are valid. Repair it only if \(name) still fails to start.\n" : ""
            return intact + """
                The repair moves the journal to \(folder.path)/damaged-TIME without deleting anything. Afterward:
                  - \(name) starts as if it had a new disk. It keeps its name and its quorum vote, but has no tasks.
                  - Its peers replicate tasks to it again automatically.
                  - Tasks without a replica on another node are lost, and `apus status` reports the loss. This happens if
                    they were submitted while there was only one node, or if the other replica's disk is also lost.
                Start the other nodes, wait until `apus status` shows them alive, then run this command again with --yes.
                """
        }
    }
}

/// Whose journal: a data folder, or the number of a local node.
struct JournalTarget: ParsableArguments {
    @Argument(
        help: ArgumentHelp("A node's data directory, or the number of a local node: 2 for node-2.", valueName: "node"))
    var node: String

    /// Takes the folder, so that no node starts on it meanwhile.
    func open() throws -> JournalFolder {
        let path: String
        if let index = Int(node) {
            path = try ClusterFolder().dataDirectory(ofNode: index)
        } else {
            path = node
        }
        return try JournalFolder(path)
    }
}

/// A node's data folder, held so that the node cannot run.
struct JournalFolder {
    let path: String
    let lock: DirectoryLock
    let volume: DiskVolume
    let owner: StoreHolder

    init(_ path: String) throws {
        self.path = path
        volume = DiskVolume(path)
        do {
            // Before the lock, which leaves a file behind: a mistyped folder is left as it is.
            guard let owner = try StoredNode.owner(of: volume) else {
                throw CommandFailure("\(path) is not the data directory of a node: it has no file named `node`")
            }
            self.owner = owner
            lock = try DirectoryLock(path)
        } catch let conflict as DirectoryLock.Conflict {
            let process = conflict.holder.map { "process \($0)" } ?? "another process"
            throw CommandFailure("\(path) is in use by \(process); stop that node first")
        } catch let error as SystemError {
            throw CommandFailure(error.description)
        } catch let error as StoredNodeError {
            throw CommandFailure("\(path): \(error)")
        }
    }

    /// What a start could not read. One in segment 0, which there is not, if it refuses the whole journal for a record.
    func unreadable(_ inspection: JournalInspection) -> [StoredLedgers.Unreadable] {
        guard inspection.refusal == nil, !inspection.segments.isEmpty else { return [] }
        do {
            return try StoredNode.unreadable(in: volume, owner: owner)
        } catch {
            return [StoredLedgers.Unreadable(ledger: LedgerID(0), segment: 0, offset: 0, description: "\(error)")]
        }
    }

    func inspect() throws -> JournalInspection {
        do throws(SystemError) {
            return try JournalInspection(volume, expected: owner)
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
    /// Whether the node can start and read every record.
    var intact: Bool
    var problems: [String]
    var segments: [Segment]

    init(_ inspection: JournalInspection, unreadable: [StoredLedgers.Unreadable], in folder: JournalFolder) {
        node = "\(folder.owner.name)"
        directory = folder.path
        problems = (inspection.refusal.map { ["\($0)"] } ?? []) + unreadable.map(\.text)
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
        case skipRecords = "skip_records"
        case moveJournal = "move_journal"
    }

    /// The state before the repair.
    var journal: JournalDocument
    var action = Action.nothing
    var performed = false
    var movedTo: String?
}
