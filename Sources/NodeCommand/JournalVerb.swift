import ApusCommand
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
        abstract: "Looks into the journal of a node that does not run, or sets a damaged one aside.",
        subcommands: [Inspect.self, Repair.self])

    struct Inspect: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Reads and checks every byte of a journal, and changes nothing.",
            discussion: "Exit code: 0 if a start would go on with it, else 1.")

        @OptionGroup var target: JournalTarget

        func run() throws {
            let folder = try target.open()
            defer { folder.lock.release() }
            let inspection = try folder.inspect()
            let unreadable = folder.unreadable(inspection)
            say(paragraph: inspection.text(unreadable: unreadable.map(\.text)).trimmed)
            if inspection.refusal != nil || !unreadable.isEmpty { throw ExitCode(1) }
        }
    }

    struct Repair: ParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Has a node go on without records that it cannot read, or without a damaged journal.",
            discussion: """
                Removes nothing. Without --yes it only says what it would do and what that means, and ends with exit code 1.
                """)

        @OptionGroup var target: JournalTarget

        @Flag(help: "Does it.")
        var yes = false

        func run() throws {
            let folder = try target.open()
            defer { folder.lock.release() }
            let inspection = try folder.inspect()
            let unreadable = folder.unreadable(inspection)
            say(paragraph: inspection.text(unreadable: unreadable.map(\.text)))
            let void = try StoredNode.void(in: folder.volume)
            if unreadable.contains(where: { $0.segment > 0 }), void.isEmpty { return try leaveOut(unreadable, folder) }
            guard !inspection.segments.isEmpty || !void.isEmpty else { return say("There is nothing to set aside.") }
            guard yes else {
                say(paragraph: explanation(folder, isIntact: inspection.refusal == nil && unreadable.isEmpty))
                throw ExitCode(1)
            }
            let now = Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000))
            // Else the file `node` stays: a node that has been a member and finds no journal draws a new store id by itself.
            let aside = try folder.volume.moveJournalAside(others: void, at: now)
            say("Moved \(aside.files.count) files into \(folder.path)/\(aside.folder).")
            say("Start \(folder.owner.name) again: it comes back without copies, and its peers give it new ones.")
        }

        private func leaveOut(_ records: [StoredLedgers.Unreadable], _ folder: JournalFolder) throws {
            let (name, count) = (folder.owner.name, records.count)
            guard yes else {
                say(
                    paragraph: """
                        Repairing has \(name) go on without \(count == 1 ? "that record" : "these \(count) records"): what only they told is
                        lost, and everything else is kept. The copies of other nodes count before those that are here. If one
                        of them has the same ledger, do not repair: \(name) gets that copy by itself. Else say it again with --yes.
                        """)
                throw ExitCode(1)
            }
            // Behind a record there may be the next one of the same ledger.
            var rest = records
            while !rest.isEmpty {
                try StoredNode.leaveOut(rest, of: folder.volume, seed: .random(in: .min ... .max))
                rest = try StoredNode.unreadable(in: folder.volume, owner: folder.owner)
            }
            say("Start \(name) again: it goes on without \(count == 1 ? "that record" : "these records").")
        }

        private func explanation(_ folder: JournalFolder, isIntact: Bool) -> String {
            let name = folder.owner.name
            let intact =
                isIntact
                ? """
                A start would go on with this journal: as far as its checksums tell, nothing is wrong with it. Set it aside
                only if \(name) refuses to start with it all the same.

                """ : ""
            return intact + """
                Repairing moves it into \(folder.path)/damaged-TIME and removes nothing. Then
                - \(name) starts as if its disk were new: it keeps its name and its vote, and holds no copy of any task;
                - its peers give it copies again, by themselves;
                - tasks of which no other node has a copy are lost, and `apus status` says so. That is the case where
                  there was no second node when they were taken, or the disk of the other one is lost, too.
                So let the other nodes run, wait until `apus status` shows them alive, and say it again with --yes.
                """
        }
    }
}

/// Whose journal: a data folder, or the number of a local node.
struct JournalTarget: ParsableArguments {
    @Argument(
        help: ArgumentHelp("The data folder of a node, or the number of a local one: 2 for node-2.", valueName: "node"))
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
                throw CommandFailure("\(path) is not the data folder of a node: there is no file `node` in it")
            }
            self.owner = owner
            lock = try DirectoryLock(path)
        } catch let conflict as DirectoryLock.Conflict {
            let process = conflict.holder.map { "process \($0)" } ?? "another process"
            throw CommandFailure("\(path) is in use by \(process): stop that node first")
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
            throw CommandFailure("the journal in \(path) cannot be read: \(error)")
        }
    }
}

extension StoredLedgers.Unreadable {
    fileprivate var text: String {
        segment == 0 ? "A start refuses it: \(description)" : "A start closes ledger \(ledger): \(description)"
    }
}
