import ApusPrimitives

/// Partitions the task types of a `ReadyQueue` into groups that are scheduled as if each were a single type.
///
/// A *consumer* is a set of types that a worker, another node or this node accepts. Types share a group if the same
/// consumers accept them. Every consumer therefore accepts whole groups, and the cost of selecting a task depends on
/// the number of different consumers, not on the number of types. Groups split when a consumer registers, and merge
/// when one is forgotten. A type keeps its group while it has no tasks, so gaining a first task changes nothing.
///
/// Changing a type's group moves its parts (`Flow.Part`), whatever the number of tasks in them. The caller must apply
/// these moves (`takeMoves`) after each change. A type has a group of its own in three cases:
///
/// - While it is blocked.
/// - From the time that it is blocked or unblocked with more than `Bounds.movablePartsPerBlocking` parts until it has
///   no tasks, because a concurrency limit may block it for every task.
/// - From the time that it exceeds `Bounds.movablePartsPerType` or `Bounds.movableParts` until it has no tasks, so that
///   a new consumer never causes a long pause.
struct TypeGroups: Sendable {
    typealias Group = Int
    typealias Consumer = Int
    /// A number that stands for a type name. It is reused after the type is forgotten.
    typealias TypeID = Int32

    static let consumerOfAllTypes: Consumer = 0

    /// The parts of one type that must move to another group.
    struct Move: Sendable {
        let type: TypeID
        let group: Group
        let parts: Set<ReadyQueue.PartLocation>  // Bound: `Bounds.movablePartsPerType`.
    }

    /// What all types of one group have in common.
    private struct Signature: Hashable, Sendable {
        /// The consumers that may start the group's tasks, in ascending order.
        var consumers: [Consumer]
        /// The only type of a group that is not shared.
        var soleType: TypeID?
    }

    private struct TypeState: Sendable {
        let name: String
        /// The consumers that accept the type, in ascending order.
        var consumers: [Consumer]
        var group: Group = 0
        var taskCount = 0
        var isBlocked = false
        /// The locations of the type's parts. Nil if the type stays in a group of its own until it has no tasks.
        var movableParts: Set<ReadyQueue.PartLocation>? = []  // Bound: `Bounds.movablePartsPerType`.
        var lanes: Set<ReadyQueue.LaneID> = []  // Bound: one entry per queue and priority with tasks of the type.

        var isIdle: Bool { taskCount == 0 && !isBlocked }
        var hasBlockedTasks: Bool { taskCount > 0 && isBlocked }
    }

    private struct GroupState: Sendable {
        var signature: Signature
        var typeCount = 0
        var taskCount = 0
    }

    private struct ConsumerState: Sendable {
        /// The accepted types. Nil means all types.
        let names: NameSet?
        /// The groups of the accepted types that are not blocked, in ascending order.
        var groups: [Group] = []
        /// The number of accepted types that are blocked and have tasks.
        var blockedTypeCount = 0
    }

    private let bounds: ReadyQueue.Bounds
    private var types = Slab<TypeState>()
    private var typeIDs: [String: TypeID] = [:]  // Bound: types that are blocked or have tasks, and `Bounds.idleTypes`.
    private var groups = Slab<GroupState>()
    private var groupsBySignature: [Signature: Group] = [:]  // Bound: at most one entry per entry of `typeIDs`.
    private var consumers = Slab<ConsumerState>()
    private var typeSets = RecentNameSets()
    private var moves: [Move] = []
    private var blockedTypeCount = 0
    private(set) var idleTypeCount = 0
    private(set) var movablePartCount = 0

    init(bounds: ReadyQueue.Bounds) {
        self.bounds = bounds
        _ = consumers.insert(ConsumerState(names: nil))
    }

    // MARK: Lookup

    var groupCount: Int { groupsBySignature.count }
    var consumerCount: Int { typeSets.count }

    func type(named name: String) -> TypeID? { typeIDs[name] }
    func name(of type: TypeID) -> String { self[type].name }
    func group(of type: TypeID) -> Group { self[type].group }
    func lanes(of type: TypeID) -> Set<ReadyQueue.LaneID> { self[type].lanes }
    func isBlocked(_ name: String) -> Bool { blockedTypeCount > 0 && typeIDs[name].map { self[$0].isBlocked } == true }

    func isNamedByConsumer(_ type: TypeID) -> Bool { self[type].consumers != [Self.consumerOfAllTypes] }
    func consumer(ofTypes names: NameSet) -> Consumer? { typeSets.number(of: names) }
    func startableGroups(of consumer: Consumer) -> [Group] { consumers[occupied: consumer].groups }

    /// Returns the number of tasks whose type the consumer accepts and is not blocked.
    func unblockedTaskCount(of consumer: Consumer) -> Int {
        startableGroups(of: consumer).reduce(0) { $0 + groups[occupied: $1].taskCount }
    }

    /// Returns whether any type that the consumer accepts has a task, even a blocked type.
    func hasTask(for consumer: Consumer) -> Bool {
        consumers[occupied: consumer].blockedTypeCount > 0 || unblockedTaskCount(of: consumer) > 0
    }

    /// Returns those of the named types that have tasks, in no particular order.
    func typesWithTasks(in names: NameSet) -> [TypeID] {
        guard names.count > typeIDs.count else {
            return names.compactMap { typeIDs[$0] }.filter { self[$0].taskCount > 0 }
        }
        return typeIDs.values.filter { self[$0].taskCount > 0 && names.contains(self[$0].name) }
    }

    private subscript(type: TypeID) -> TypeState {
        _read { yield types[occupied: Int(type)] }
        _modify { yield &types[occupied: Int(type)] }
    }

    private var allTypes: [TypeID] { types.occupiedCells.map(TypeID.init) }

    // MARK: Types

    mutating func findOrCreateType(named name: String) -> TypeID {
        if let type = typeIDs[name] { return type }
        if idleTypeCount >= bounds.idleTypes { forgetIdleTypes() }
        let accepting = consumers.occupiedCells.filter { consumers[occupied: $0].names?.contains(name) ?? true }
        let type = TypeID(types.insert(TypeState(name: name, consumers: accepting)))
        typeIDs[name] = type
        idleTypeCount += 1
        join(findOrCreateGroup(with: signature(of: type)), type: type)
        return type
    }

    private mutating func forgetIdleTypes() {
        for type in allTypes where self[type].isIdle {
            leaveGroup(type: type)
            typeIDs[self[type].name] = nil
            types.removeValue(at: Int(type))
        }
        idleTypeCount = 0
    }

    /// Updates the counts and locations after tasks were added to or removed from a part.
    mutating func record(_ change: ReadyQueue.PartChange) {
        let (type, isInsertion) = (change.type, change.tasks > 0)
        changeState(of: type) { $0.taskCount += change.tasks }
        groups[occupied: self[type].group].taskCount += change.tasks
        guard change.isFirstOrLastInPart else { return }
        if change.isFirstOrLastInLane {
            if isInsertion {
                self[type].lanes.insert(change.part.lane)
            } else {
                self[type].lanes.remove(change.part.lane)
            }
        }
        guard let partCount = self[type].movableParts?.count else {
            guard self[type].taskCount == 0 else { return }
            self[type].movableParts = []
            return updateGroup(of: type)
        }
        movablePartCount += isInsertion ? 1 : -1
        guard isInsertion else { return _ = self[type].movableParts?.remove(change.part) }
        self[type].movableParts?.insert(change.part)
        if partCount >= bounds.movablePartsPerType || movablePartCount > bounds.movableParts { separate(type) }
    }

    mutating func setBlocked(_ isBlocked: Bool, typeNamed name: String) {
        guard isBlocked != self.isBlocked(name) else { return }
        let type = findOrCreateType(named: name)
        if (self[type].movableParts?.count ?? 0) > bounds.movablePartsPerBlocking { separate(type) }
        blockedTypeCount += isBlocked ? 1 : -1
        changeState(of: type) { $0.isBlocked = isBlocked }
        updateGroup(of: type)
    }

    /// Changes a type's task count or blocked state, and the counts that depend on them.
    private mutating func changeState(of type: TypeID, _ change: (inout TypeState) -> Void) {
        let (wasIdle, hadBlockedTasks) = (self[type].isIdle, self[type].hasBlockedTasks)
        change(&self[type])
        if self[type].isIdle != wasIdle { idleTypeCount += wasIdle ? -1 : 1 }
        guard self[type].hasBlockedTasks != hadBlockedTasks else { return }
        for consumer in self[type].consumers {
            consumers[occupied: consumer].blockedTypeCount += hadBlockedTasks ? -1 : 1
        }
    }

    /// Gives a type a group of its own until it has no tasks.
    private mutating func separate(_ type: TypeID) {
        var signature = signature(of: type)
        signature.soleType = type
        assign(signature, to: type)
        movablePartCount -= self[type].movableParts?.count ?? 0
        self[type].movableParts = nil
    }

    // MARK: Consumers

    mutating func register(_ names: NameSet, isPermanent: Bool?) -> Consumer {
        if let consumer = typeSets.use(names, isPermanent: isPermanent) { return consumer }
        if typeSets.count >= bounds.typeSets, let oldest = typeSets.removeLeastRecentlyUsed() { forget([oldest]) }
        let consumer = consumers.insert(ConsumerState(names: names))
        typeSets.insert(names, number: consumer, isPermanent: isPermanent ?? false)
        let accepted = names.compactMap { typeIDs[$0] }
        for type in accepted { self[type].consumers.insertInAscendingOrder(consumer) }
        consumers[occupied: consumer].blockedTypeCount = accepted.count { self[$0].hasBlockedTasks }
        regroup(accepted)
        return consumer
    }

    /// Forgets the consumers that have not registered since the previous call.
    mutating func forgetUnusedConsumers() { forget(typeSets.removeUnused().map(\.number)) }

    private mutating func forget(_ gone: [Consumer]) {
        var changed: Set<TypeID> = []
        for consumer in gone {
            for type in (consumers[occupied: consumer].names ?? []).compactMap({ typeIDs[$0] }) {
                self[type].consumers.removeInAscendingOrder(consumer)
                changed.insert(type)
            }
        }
        regroup(changed.indexSorted())
        for consumer in gone { consumers.removeValue(at: consumer) }
    }

    // MARK: Groups

    var hasMoves: Bool { !moves.isEmpty }

    /// Removes and returns the pending moves, which must be applied in order.
    mutating func takeMoves() -> [Move] {
        defer { moves = [] }
        return moves
    }

    private func signature(of type: TypeID) -> Signature {
        let isShared = !self[type].isBlocked && self[type].movableParts != nil
        return Signature(consumers: self[type].isBlocked ? [] : self[type].consumers, soleType: isShared ? nil : type)
    }

    /// Updates the groups of types whose consumers have changed.
    private mutating func regroup(_ changed: [TypeID]) {
        // If all types of a group changed, relabeling the group avoids moving their parts.
        var counts: [Group: Int] = [:]
        for type in changed { counts[self[type].group, default: 0] += 1 }
        for type in changed {
            let group = self[type].group
            let isWholeGroup = counts.removeValue(forKey: group) == groups[occupied: group].typeCount
            assign(signature(of: type), to: type, mayRelabel: isWholeGroup)
        }
    }

    private mutating func updateGroup(of type: TypeID) { assign(signature(of: type), to: type) }

    /// Puts a type into the group with `signature`. If there is no such group, the type's present group takes the
    /// signature, provided that it has no other types or `mayRelabel` is true.
    private mutating func assign(_ signature: Signature, to type: TypeID, mayRelabel: Bool = false) {
        let old = self[type].group
        guard signature != groups[occupied: old].signature else { return }
        if groupsBySignature[signature] == nil, mayRelabel || groups[occupied: old].typeCount == 1 {
            unlist(old)
            groups[occupied: old].signature = signature
            return list(old)
        }
        let new = findOrCreateGroup(with: signature)
        leaveGroup(type: type)
        join(new, type: type)
        if let parts = self[type].movableParts, !parts.isEmpty {
            moves.append(Move(type: type, group: new, parts: parts))
        }
    }

    private mutating func findOrCreateGroup(with signature: Signature) -> Group {
        if let group = groupsBySignature[signature] { return group }
        let group = groups.insert(GroupState(signature: signature))
        list(group)
        return group
    }

    private mutating func join(_ group: Group, type: TypeID) {
        self[type].group = group
        groups[occupied: group].typeCount += 1
        groups[occupied: group].taskCount += self[type].taskCount
    }

    private mutating func leaveGroup(type: TypeID) {
        let group = self[type].group
        groups[occupied: group].typeCount -= 1
        groups[occupied: group].taskCount -= self[type].taskCount
        guard groups[occupied: group].typeCount == 0 else { return }
        unlist(group)
        groups.removeValue(at: group)
    }

    private mutating func list(_ group: Group) {
        let signature = groups[occupied: group].signature
        groupsBySignature[signature] = group
        for consumer in signature.consumers { consumers[occupied: consumer].groups.insertInAscendingOrder(group) }
    }

    private mutating func unlist(_ group: Group) {
        let signature = groups[occupied: group].signature
        groupsBySignature[signature] = nil
        for consumer in signature.consumers { consumers[occupied: consumer].groups.removeInAscendingOrder(group) }
    }
}
