import ApusPrimitives
package import Logging
import Synchronization

/// Tracks *suspects*: tasks that may have crashed this node's previous process, or another node. If its handler
/// supports isolation, a suspect runs in a subprocess until it has finished there without a crash. One bad request
/// therefore crashes only one node, once.
///
/// Most suspects are harmless, because every task that was running when a node was killed is one. They cost one process
/// start each.
///
/// A task may crash its node before its lease commits. Before a node calls a handler, it therefore sends the lease to
/// the secondaries, or a start notification to the task's owner. When a connection breaks unexpectedly, every node
/// with a replica reports which tasks were running on the lost node. Those tasks, and others with the same type and
/// payload, become suspects. Until all reports have arrived, for at most 2 s, every task is a suspect (see
/// `CrashInvestigations`).
///
/// | Node | How it learns of a suspect |
/// | --- | --- |
/// | the crashed node, after its restart | from the file `begun` (`InFlightFile`) |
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
    /// Whether `known` is empty, which is the usual case and lets readers skip the lock.
    private let isEmpty: Atomic<Bool>
    private let investigations = Mutex(CrashInvestigations())
    private let isInvestigationOpen = Atomic(false)

    /// Loads the digests of the tasks that were running when this node's previous process died.
    ///
    /// - Parameter directory: The data directory, or nil to disable recording this process's work.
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

    func isSuspect(taskDigest digest: UInt64) -> Bool {
        // While crash reports from other nodes are outstanding, every task counts as a suspect. Read
        // `isInvestigationOpen` before `known`: a report's digests are added to `known` before the flag is cleared, so
        // this order misses no suspect.
        isInvestigationOpen.load(ordering: .acquiring)
            || !isEmpty.load(ordering: .relaxed) && known.withLock { $0.contains(digest) }
    }

    func updateInvestigations(_ mutate: (inout CrashInvestigations) -> Void) {
        investigations.withLock { investigations in
            mutate(&investigations)
            isInvestigationOpen.store(investigations.isOpen, ordering: .releasing)
        }
    }

    func addSuspects(taskDigests digests: [UInt64]) {
        guard !digests.isEmpty else { return }
        known.withLock { known in
            // Clear the set of suspected tasks when it is full. At worst, a discarded task runs without isolation and
            // crashes one more process.
            if known.count + digests.count > Limits.suspects { known = [] }
            known.formUnion(digests.prefix(Limits.suspects))
            isEmpty.store(known.isEmpty, ordering: .relaxed)
        }
    }

    /// Stops suspecting a task, after it has finished in a subprocess without crashing.
    func clearSuspect(taskDigest digest: UInt64) {
        guard !isEmpty.load(ordering: .relaxed) else { return }
        known.withLock { known in
            known.remove(digest)
            isEmpty.store(known.isEmpty, ordering: .relaxed)
        }
    }

    /// Runs `body` to handle a message, unless the same message has crashed a previous process. Must be called on the
    /// event loop.
    ///
    /// - Returns: False if the message was skipped.
    func handleMessageUnlessSuspect(digest: UInt64, _ body: () throws(WireError) -> Void) throws(WireError) -> Bool {
        guard let file else {
            try body()
            return true
        }
        guard file.crashingMessages.isEmpty || !file.crashingMessages.contains(digest) else { return false }
        file.faults.setCurrentMessage(digest: digest)
        defer { file.faults.setCurrentMessage(digest: 0) }
        try body()
        return true
    }

    func recordTaskStart(digest: UInt64) async -> Int? { await file?.recordTaskStart(digest: digest) }
    func recordTaskEnd(wordIndex index: Int?) { if let index { file?.recordTaskEnd(wordIndex: index) } }
}

extension Limits {
    static let suspects = 4096
}
