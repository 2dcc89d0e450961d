import ApusPrimitives

/// Holds back ledger entries that are not urgent, so that they share the commit of a later entry.
///
/// A commit costs far more than an entry: a disk sync on each replica, and two messages per secondary. Entries are
/// held back only while *all* unwritten entries may wait, and no other request waits for a commit. Their effects still
/// follow their commit (rule R5).
final class CommitDelay {
    /// The unwritten entries that may wait, and until when.
    struct Held {
        fileprivate var count = 0
        fileprivate var deadline = Instant.distantFuture
    }

    private let node: NodeContext
    private let alarm: Alarm<Instant>
    private var held = Held()

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    /// Call this before appending entries that may wait. Returns nil if an urgent entry is already unwritten.
    func begin(on queue: isolated OwnedQueue) -> Held? { queue.owner.unwrittenEntryCount == held.count ? held : nil }

    /// Lets the entries that were appended since `begin` wait for up to `Limits.outcomeCommitDelay`.
    func delayEntries(since start: Held?, on queue: isolated OwnedQueue) {
        guard let start, queue.owner.unwrittenEntryCount > 0 else { return }
        held = Held(
            count: queue.owner.unwrittenEntryCount, deadline: min(start.deadline, node.now + Limits.outcomeCommitDelay))
    }

    /// Ends the delay, because the entries are being written or have become urgent. Returns whether entries were held.
    @discardableResult
    func end() -> Bool {
        alarm.cancel()
        return exchange(&held, with: Held()).count > 0
    }

    /// Returns whether the unwritten entries should still wait. If so, schedules a turn for the end of the delay.
    func shouldHoldEntries(on queue: isolated OwnedQueue) -> Bool {
        // A full copy advances only when entries are flushed, and keeps scheduling turns until it does.
        guard held.count > 0, held.count == queue.owner.unwrittenEntryCount, node.now < held.deadline,
            !queue.owner.hasMoreToCopy
        else { return false }
        alarm.set(for: held.deadline, after: held.deadline - node.now) { queue.commitDelayedEntries() }
        return true
    }
}

extension Limits {
    /// The maximum delay before writing an outcome that no client or dependent task is waiting for.
    static let outcomeCommitDelay = Duration.milliseconds(8)
}
