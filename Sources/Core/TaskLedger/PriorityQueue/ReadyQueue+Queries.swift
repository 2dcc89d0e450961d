import ApusPrimitives

/// Answers questions about the ready tasks. None of them registers a consumer, so asking about single types does not
/// split the groups of types.
extension ReadyQueue {
    var head: Item? { nextItem(matching: allTypesFilter) }

    /// The smallest sort key of any startable task, or nil if there is none. Fair scheduling may still start another
    /// task of the same priority first.
    var headSortKey: Instant? { nextLevel(matching: allTypesFilter)?.sortKey }

    /// The highest priority among the tasks that are next in line, taking one task per group of types. Nil if no task
    /// can start.
    var bestPriority: Priority? {
        types.startableGroups(of: TypeGroups.consumerOfAllTypes).lazy.compactMap { group in
            nextLevel { levels[$0].scheduler.oldestTaskAge(inGroup: group) }?.index
        }.max().map { levels[$0].priority }
    }

    /// Returns whether a task of one of these types can start in one of `queues` (empty means all queues). Examines each
    /// type unless a consumer with these types is registered.
    func hasStartableTask(ofTypes names: NameSet, inQueues queues: NameSet) -> Bool {
        if let consumer = types.consumer(ofTypes: names) {
            return nextLevel(matching: filter(of: consumer, inQueues: queues)) != nil
        }
        return types.typesWithTasks(in: names).contains { type in
            guard !types.isBlocked(types.name(of: type)) else { return false }
            // Most negative answers follow from the type's group, without visiting the type's queues.
            var filter = filter(of: TypeGroups.consumerOfAllTypes, inQueues: queues)
            filter.groups = [types.group(of: type)]
            return nextLevel(matching: filter) != nil
                && types.lanes(of: type).contains { id in
                    let lane = levels[id.level].lanes[occupied: id.cell]
                    return !lane.state.isBlocked && lane.hasUnfencedTask(ofType: type)
                        && (queues.isEmpty || queues.contains(lane.queue))
                }
        }
    }

    /// Returns the oldest task with the same type, priority, queue and fairness key as `other`, or nil if there is
    /// none. The task need not be next in the fair scheduling order.
    func oldestItem(inSameFairnessFlowAs other: Item) -> Item? {
        guard let type = types.type(named: other.type), let lane = levels[other.level].cell(ofQueue: other.queue),
            let task = levels[other.level].lanes[occupied: lane].oldestTask(ofType: type, key: other.fairnessKey)
        else { return nil }
        return makeItem(task, atLevel: other.level)
    }

    /// Returns the number of ready tasks of each type in `queue`, sorted by type name.
    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        var counts: [String: Int] = [:]
        for lane in lanes(ofQueue: queue) {
            for (type, count) in lane.counts { counts[types.name(of: type), default: 0] += count.all }
        }
        return counts.map { (type: $0.key, count: $0.value) }.indexSorted { $0.type < $1.type }
    }

    /// Returns the names of the queues that have ready tasks of `type`, including queues that are paused or at a limit.
    /// Tasks of ledgers that are waiting after a failover are ignored.
    func queues(containingType name: String) -> Set<String> {
        guard let type = types.type(named: name) else { return [] }
        let lanes = types.lanes(of: type).lazy.map { levels[$0.level].lanes[occupied: $0.cell] }
        return Set(lanes.filter { $0.hasUnfencedTask(ofType: type) }.map(\.queue))
    }

    /// Returns when the oldest ready task of `queue` was enqueued, or nil if the queue has no ready task.
    func oldestEnqueueTime(inQueue queue: String) -> Instant? {
        lanes(ofQueue: queue).compactMap { $0.scheduler.oldestTaskAge(among: $0.scheduler.groups)?.enqueuedAt }.min()
    }

    private func lanes(ofQueue queue: String) -> [Lane] {
        levels.compactMap { level in level.cell(ofQueue: queue).flatMap { level.lanes[$0] } }
    }
}
