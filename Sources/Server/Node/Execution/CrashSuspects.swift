import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire
package import Logging
import Synchronization

/// Tracks *suspects*: tasks that may have crashed this node's previous process, or another node. If its handler
/// supports that, a suspect runs in a subprocess until it has finished there without a crash. One bad request therefore
/// crashes only one node, once.
///
/// Most suspects are harmless, because every task that was running when a node was killed is one. They cost one process
/// start each.
///
/// A task may crash its node before its lease commits. Before a node calls a handler, it therefore sends the lease to
/// the secondaries, or `began` to the task's owner. When a connection breaks unexpectedly, every node with a replica
/// reports which tasks were running on the lost node. Those tasks, and others with the same type and payload, become
/// suspects. Until all reports have arrived, for at most 2 s, every task is a suspect (see `Inquests`).
///
/// | Node | How it learns of a suspect |
/// | --- | --- |
/// | the crashed node, after its restart | from the file `begun` (`BegunPage`) |
/// | the task's next owner | from the task's interruptions (`Assignment.isSuspect`) |
/// | a node with a replica, when its connection to the crashed node breaks | from the leases in the replica |
///
/// The owner counts the interruptions of started attempts. After one, the task is a suspect. After two, the task runs
/// on its owner with no other task beside it. The fifth interruption fails the task as poison. A new checkpoint resets
/// the count, because it shows that the task makes progress.
///
/// A message that crashed the process with a fault is rejected from then on, until the program's version changes.
package final class CrashSuspects: Sendable {
    private let file: InFlightFile?
    private let known: Mutex<Set<UInt64>>
    /// Almost always: nobody takes the lock then.
    private let isEmpty: Atomic<Bool>
    private let investigations = Mutex(CrashInvestigations())
    private let isInvestigationOpen = Atomic(false)

    /// - Parameter folder: nil: what this process does is not written down.
    package init(in directory: String?, logger: Logger) {
        var file: InFlightFile?
        do {
            file = try directory.map { try InFlightFile(in: $0) }
        } catch {
            logger.warning(
                "cannot record which tasks are running, so a task that crashes this node may crash it again",
                metadata: ["reason": "\(error)"])
        }
        let interrupted = file?.interruptedTasks ?? []
        if !interrupted.isEmpty {
            logger.warning(
                "this node's previous process died while running tasks; similar tasks will first run in isolated processes",
                metadata: ["count": "\(interrupted.count)"])
        }
        self.file = file
        known = Mutex(Set(interrupted))
        isEmpty = Atomic(interrupted.isEmpty)
    }

    func contains(_ digest: UInt64) -> Bool {
        // In this order: a testimony is added before it closes its inquest.
        isInvestigationOpen.load(ordering: .acquiring)
            || !isEmpty.load(ordering: .relaxed) && known.withLock { $0.contains(digest) }
    }

    func updateInvestigations(_ change: (inout CrashInvestigations) -> Void) {
        investigations.withLock { investigations in
            change(&investigations)
            isInvestigationOpen.store(investigations.isOpen, ordering: .releasing)
        }
    }

    func add(_ digests: [UInt64]) {
        guard !digests.isEmpty else { return }
        known.withLock { known in
            // What is dropped may cost a process at worst.
            if known.count + digests.count > Limits.suspects { known = [] }
            known.formUnion(digests.prefix(Limits.suspects))
            isEmpty.store(known.isEmpty, ordering: .relaxed)
        }
    }

    /// It has ended in a process of its own, and that one not with it.
    func remove(_ digest: UInt64) {
        guard !isEmpty.load(ordering: .relaxed) else { return }
        known.withLock { known in
            known.remove(digest)
            isEmpty.store(known.isEmpty, ordering: .relaxed)
        }
    }

    /// Takes a message, unless it has ended a process before. On the loop.
    ///
    /// - Returns: false: it was not taken.
    func handleMessageIfSafe(_ digest: UInt64, _ body: () throws(WireError) -> Void) throws(WireError) -> Bool {
        guard let file else {
            try body()
            return true
        }
        guard file.crashingMessages.isEmpty || !file.crashingMessages.contains(digest) else { return false }
        file.setCurrentMessage(digest)
        defer { file.setCurrentMessage(0) }
        try body()
        return true
    }

    func recordTaskStart(_ digest: UInt64) async -> Int? { await file?.recordTaskStart(digest) }
    func recordTaskEnd(_ index: Int?) { if let index { file?.recordTaskEnd(index) } }
}

extension Limits {
    static let suspects = 4096
}
