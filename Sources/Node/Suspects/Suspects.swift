import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusWire
package import Logging
import Synchronization

/// Work that may have ended a process: this node's last one, or that of another node. Where its handler can, it runs in a process
/// of its own from then on, until it has ended there without harm. So one request ends one node, once.
///
/// Most of it is innocent: whatever ran when a node was killed is here, too. It pays with one start of a process.
///
/// | who knows | by what |
/// | --- | --- |
/// | the node itself, after its next start | `BegunPage` |
/// | the owner that comes after it | the interruptions of the task: `Assignment.isSuspect` |
/// | those with a copy of a ledger, when their link to the node ends | the leases in it, of which they tell all others |
///
/// Until these have told, all work is suspect: see `Inquests`.
///
/// A message that ended the process by a fault is refused from then on, until the program has another version.
package final class Suspects: Sendable {
    private let page: BegunPage?
    private let known: Mutex<Set<UInt64>>
    /// Almost always: nobody takes the lock then.
    private let isEmpty: Atomic<Bool>
    private let inquests = Mutex(Inquests())
    private let isInquestOpen = Atomic(false)

    /// - Parameter folder: nil: what this process does is not written down.
    package init(in folder: String?, logger: Logger) {
        var page: BegunPage?
        do {
            page = try folder.map { try BegunPage(in: $0) }
        } catch {
            logger.warning(
                "cannot record which tasks are running, so a task that crashes this node may crash it again",
                metadata: ["reason": "\(error)"])
        }
        let left = page?.left ?? []
        if !left.isEmpty {
            logger.warning(
                "this node's previous process died while running tasks; similar tasks will first run in isolated processes",
                metadata: ["count": "\(left.count)"])
        }
        self.page = page
        known = Mutex(Set(left))
        isEmpty = Atomic(left.isEmpty)
    }

    func contains(_ digest: UInt64) -> Bool {
        // In this order: a testimony is added before it closes its inquest.
        isInquestOpen.load(ordering: .acquiring)
            || !isEmpty.load(ordering: .relaxed) && known.withLock { $0.contains(digest) }
    }

    func changeInquests(_ change: (inout Inquests) -> Void) {
        inquests.withLock { inquests in
            change(&inquests)
            isInquestOpen.store(inquests.isOpen, ordering: .releasing)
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
    func acquit(_ digest: UInt64) {
        guard !isEmpty.load(ordering: .relaxed) else { return }
        known.withLock { known in
            known.remove(digest)
            isEmpty.store(known.isEmpty, ordering: .relaxed)
        }
    }

    /// Takes a message, unless it has ended a process before. On the loop.
    ///
    /// - Returns: false: it was not taken.
    func take(_ digest: UInt64, _ body: () throws(WireError) -> Void) throws(WireError) -> Bool {
        guard let page else {
            try body()
            return true
        }
        guard page.refused.isEmpty || !page.refused.contains(digest) else { return false }
        page.take(message: digest)
        defer { page.take(message: 0) }
        try body()
        return true
    }

    func begin(_ digest: UInt64) async -> Int? { await page?.begin(digest) }
    func end(_ place: Int?) { if let place { page?.end(place) } }
}

extension Limits {
    static let suspects = 4096
}
