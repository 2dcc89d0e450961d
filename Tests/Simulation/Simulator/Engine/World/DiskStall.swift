/// Holds back the asynchronous operations of a `VirtualDisk` while the disk is stalled. Stalls may overlap.
package final class DiskStall {
    package enum Kind: CaseIterable, Sendable {
        /// Writes and syncs wait, as on a frozen file system.
        case writes
        /// Reads wait too, as on a device that does not respond.
        case readsAndWrites
    }

    private var active: [Kind] = []  // Bound: one entry per fault of the plan.
    private var waiting: [(isRead: Bool, finish: () -> Void)] = []  // Bound: the operations in progress.

    package func begin(_ kind: Kind) { active.append(kind) }

    package func end(_ kind: Kind) {
        if let index = active.firstIndex(of: kind) { active.remove(at: index) }
        for operation in exchange(&waiting, with: []) {
            finishWhenResponsive(isRead: operation.isRead, operation.finish)
        }
    }

    func endAll() { for kind in active { end(kind) } }

    /// Calls `finish` now, or when the stalls that affect the operation have ended.
    func finishWhenResponsive(isRead: Bool, _ finish: @escaping () -> Void) {
        guard active.contains(where: { !isRead || $0 == .readsAndWrites }) else { return finish() }
        waiting.append((isRead, finish))
    }
}
