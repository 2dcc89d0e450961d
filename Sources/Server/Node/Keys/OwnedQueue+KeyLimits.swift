import ApusMembership
import ApusPrimitives
import ApusTaskLedger

/// Tells the limits per key which task types could start, so that a key's credits go to tasks that can use them.
extension OwnedQueue {
    func advanceKeyLimits() {
        let (notifier, freeSlots) = (workers.notifier, owner.freeSlots)
        owner.advanceKeyLimits(at: node.now) { [node] kind in
            min(notifier.availability(for: kind), node.slotAvailability(for: kind, localFreeSlots: freeSlots))
        }
    }
}

extension NodeContext {
    fileprivate func slotAvailability(for kind: TaskKind, localFreeSlots: Int) -> ExecutorAvailability {
        var freeSlots: [Int] = membership.onLoop { $0.members }.compactMap { member in
            let queues = capabilities.queues(of: member.id)
            guard links.peers[member.id.name] == member.id, queues.isEmpty || queues.contains(kind.queue),
                capabilities.taskTypes(of: member.id)?.contains(kind.type) == true
            else { return nil }
            return Int(member.load.freeSlots)
        }
        if attempts.hasHandler(forTaskType: kind.type), kind.runsOnNode(serving: configuration.servedQueues) {
            freeSlots.append(localFreeSlots)
        }
        return freeSlots.max().map { $0 > 0 ? .idle : .busy } ?? .absent
    }
}
