import ApusPrimitives
import ApusTaskLedger

extension SimulationPlan {
    // MARK: Faults

    mutating func drawFaults() {
        var random = SeededGenerator(seed: seed, for: "faults of the run")
        let kinds = FaultKind.allCases.filter { $0.weight > 0 }.filter { hasRedis || !$0.needsRedis }
            .filter { nodes > 1 || $0 == .crash }
            .filter {
                options["separate-machines"] == 1 && options.topologyKind != .machines || !$0.needsSeparateMachines
            }
        let choices = kinds.map { (value: $0, weight: options[$0.rawValue]) }
        guard choices.contains(where: { $0.weight > 0 }), faultMilliseconds > 1000 else { return }
        let expected = options["intensity"] * faultMilliseconds / 600_000
        let count = expected == 0 ? 0 : Int.random(in: max(1, expected / 2)...expected * 3 / 2, using: &random)
        let joins = min(8 - nodes, 3)
        var joined = 0
        var times = (0..<count).map { _ in Int.random(in: 0..<faultMilliseconds, using: &random) }
        // Move a quarter of the faults close to the preceding fault, so that faults often overlap.
        for index in times.indices.dropFirst() where random.drawBool(percent: 25) {
            times[index] = min(faultMilliseconds - 1, times[index - 1] + random.drawLogUniform(in: 1...2000))
        }
        times.sort()
        for (number, at) in times.enumerated() {
            let kind = random.pickWeighted(choices)
            if kind == .join {
                joined += 1
                if joined > joins { continue }
            }
            faults.append(drawFault(kind, number: number, atMilliseconds: at, using: &random))
        }
        drawRareFaults()
    }

    /// Adds the rare faults in which an unexpected node appears. Each kind occurs in one run in four, unless its option
    /// is forced.
    private mutating func drawRareFaults() {
        var random = SeededGenerator(seed: seed, for: "newcomers of the run")
        for kind in [FaultKind.machineReplacement, .redisFlushWithNewNode, .intruder]
        where (hasRedis || !kind.needsRedis) && nodes > 1 {
            guard options[kind.rawValue] > 0 || forced[kind.rawValue] == nil && random.drawBool(percent: 25) else {
                continue
            }
            let at = Int.random(in: 0..<faultMilliseconds, using: &random)
            faults.append(drawFault(kind, number: 10_000 + faults.count, atMilliseconds: at, using: &random))
        }
        faults.sort { ($0.at, $0.number) < ($1.at, $1.number) }
    }

    private func drawFault(
        _ kind: FaultKind, number: Int, atMilliseconds at: Int, using random: inout SeededGenerator
    ) -> Fault {
        let node = Int.random(in: 0..<nodes, using: &random)
        let other = nodes > 1 ? (node + Int.random(in: 1..<nodes, using: &random)) % nodes : 0
        let sides = nodes > 1 ? Int.random(in: 1..<(1 << nodes - 1), using: &random) : 0
        let amount =
            switch kind {
            case .dropping: random.drawLogUniform(in: 20...400)
            case .delaying: random.drawLogUniform(in: 20...1500)
            case .duplicating, .reordering: random.drawLogUniform(in: 20...600)
            case .redisSlow: random.drawLogUniform(in: 20...4000)
            case .slowDisk: random.drawLogUniform(in: 20...3000)
            // A clock fault stores its signed amount plus 10,000, so 10,000 means that the clock is unchanged.
            case .clockJump:
                10_000 + random.drawLogUniform(in: 1...9000) * (random.drawBool(percent: 50) ? 1 : -1)
            case .clockDrift: Int.random(in: 0...20_000, using: &random)
            case .diskError: random.drawLogUniform(in: 1...200)
            default: Int.random(in: 0...999, using: &random)
            }
        var fault = Fault(
            number: number, kind: kind, at: at, length: random.drawLogUniform(in: kind.durationRange), node: node,
            other: other,
            side: sides, amount: amount)
        if kind.targetsOneNode, random.drawBool(percent: 40) {
            let triggers = Fault.Trigger.allCases.dropFirst()
            fault.trigger = triggers[triggers.startIndex + Int.random(in: 0..<triggers.count, using: &random)]
            fault.delay = random.drawBool(percent: 30) ? 0 : random.drawLogUniform(in: 1...20_000)
            fault.targetsFixedNode = random.drawBool(percent: 30)
        }
        return fault
    }

    // MARK: Operations

    mutating func drawOperations() {
        var random = SeededGenerator(seed: seed, for: "operations of the run")
        // Operations continue into the first quarter of the healed phase.
        let time = faultMilliseconds + healedMilliseconds / 4
        let wanted = options["load"] * time / 60_000
        let styles = TaskStyle.allCases.map { (value: $0, weight: $0 == .poison ? 0 : options[$0.rawValue]) }
        let hasStyles = styles.contains { $0.weight > 0 }
        var tasks = 0
        var work = 0.0
        while tasks < wanted, hasStyles {
            var operation = drawOperation(.submit, withinMilliseconds: time, using: &random)
            let size = Int.random(in: 0..<100, using: &random)
            operation.count =
                size < 60
                ? 1
                : size < 85 ? random.drawLogUniform(in: 2...10) : size < 96 ? random.drawLogUniform(in: 11...50) : 200
            operation.count = min(operation.count, max(1, wanted - tasks))
            operation.style = random.pickWeighted(styles)
            operation.isMixed = random.drawBool(percent: 30)
            operation.isPrioritized = random.drawBool(percent: 50)
            if operation.count == 1, random.drawBool(percent: 25) { operation.kind = .submitAndWait }
            tasks += operation.count
            work += Double(operation.count) * Self.meanRunSeconds(of: operation.style)
            operations.append(operation)
        }
        // Always test poison tasks when there is only one replica, because no other node can then count the crashes
        // that they cause.
        let poison = TaskStyle.poison.rawValue
        if options[poison] > 0 || copies == 1 && forced[poison] == nil {
            for _ in 0..<Int.random(in: 1...2, using: &random) {
                var operation = drawOperation(.submit, withinMilliseconds: faultMilliseconds * 2 / 3, using: &random)
                operation.count = 1
                operation.style = .poison
                operations.append(operation)
            }
        }
        let lookups = options["lookups"] * time / 60_000
        let kinds: [(value: Operation.Kind, weight: Int)] = [(.lookup, 10), (.wait, 5), (.cancel, 4), (.status, 1)]
        for _ in 0..<lookups {
            operations.append(drawOperation(random.pickWeighted(kinds), withinMilliseconds: time, using: &random))
        }
        work += addLargeBatchesReturningWorkSeconds()
        drawChangesAndWorkflows(withinMilliseconds: time)
        drawBulkCancels(withinMilliseconds: time)
        drawListOperations(withinMilliseconds: time)
        drawBackups(withinMilliseconds: time)
        drawKeyedSubmissions(withinMilliseconds: time)
        drawSettingsChanges()
        drawScheduleChanges()
        drawTopicOperations(withinMilliseconds: time)
        drawEarlierStateQueries(withinMilliseconds: time)
        drawRequestsToIsolatedNodes()
        operations.sort { ($0.at, $0.salt) < ($1.at, $1.salt) }
        for index in operations.indices { operations[index].number = index }
        drawScenarios(withinMilliseconds: time)
        drawTenantBursts(withinMilliseconds: time)
        // Shorten the handler durations if necessary, so that the tasks use about a third of the cluster's slot time at
        // most.
        let capacity = Double(nodes * options["slots"]) * Double(time) / 1000 / 3
        workPercent = min(100, max(1, Int(100 * capacity / max(work, 1))))
    }

    /// Adds batches with more tasks, dead letters and idempotency keys than fit in one record or message. Returns the
    /// total time for which these tasks occupy slots, in seconds.
    private mutating func addLargeBatchesReturningWorkSeconds() -> Double {
        guard options["tasks-per-step"] == Limits.tasksPerSlice else { return 0 }
        var random = SeededGenerator(seed: seed, for: "crowds of the run")
        let count = Limits.partCount + 200
        for (style, hasKeys) in [(TaskStyle.failsPermanently, false), (.quick, true)] {
            var batch = drawOperation(.submit, withinMilliseconds: faultMilliseconds / 4, using: &random)
            batch.count = count
            batch.style = style
            batch.hasKeys = hasKeys
            operations.append(batch)
        }
        for _ in 0..<4 {
            var bulkChange = drawOperation(.bulkChange, withinMilliseconds: faultMilliseconds / 2, using: &random)
            bulkChange.at += faultMilliseconds / 3
            operations.append(bulkChange)
        }
        return Double(count) * (2 * Self.meanRunSeconds(of: .failsPermanently) + Self.meanRunSeconds(of: .quick))
    }

    /// Adds task changes and workflow submissions. Both use their own random generators, so that they do not change the
    /// rest of the plan.
    private mutating func drawChangesAndWorkflows(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "wishes of the run")
        let kinds: [(value: Operation.Kind, weight: Int)] = [
            (.change, 8), (.retry, 6), (.diagnosis, 4), (.bulkChange, 1), (.purge, 1),
        ]
        for _ in 0..<options["changes"] * time / 60_000 {
            operations.append(drawOperation(random.pickWeighted(kinds), withinMilliseconds: time, using: &random))
        }
        var others = SeededGenerator(seed: seed, for: "workflows of the run")
        for _ in 0..<options["workflows"] * time / 60_000 {
            operations.append(drawOperation(.workflow, withinMilliseconds: time, using: &others))
        }
    }

    /// Adds bulk cancellations to the plan. They are kept rare, because a cancelled task does not test the completion
    /// path.
    private mutating func drawBulkCancels(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "recalls of the run")
        for _ in 0..<(options["changes"] * time / 60_000 + 19) / 20 {
            operations.append(drawOperation(.bulkCancel, withinMilliseconds: time, using: &random))
        }
    }

    private mutating func drawListOperations(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "lists of the run")
        for _ in 0..<(options["lookups"] * time / 60_000 + 3) / 4 {
            operations.append(drawOperation(.list, withinMilliseconds: time, using: &random))
        }
    }

    /// Adds at most two backups, because each backup reads all tasks.
    private mutating func drawBackups(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "backups of the run")
        for _ in 0..<min(2, options["lookups"]) {
            operations.append(drawOperation(.export, withinMilliseconds: time, using: &random))
        }
    }

    private mutating func drawKeyedSubmissions(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "keys of the run")
        for _ in 0..<options["keyed"] * time / 60_000 {
            var operation = drawOperation(.submitKeyed, withinMilliseconds: time, using: &random)
            operation.count = 1
            operation.style = random.pickWeighted([(.quick, 8), (.flaky, 2), (.once, 2), (.failing, 1), (.delayed, 1)])
            operations.append(operation)
        }
    }

    private mutating func drawSettingsChanges() {
        guard options["queues"] > 1 else { return }
        var random = SeededGenerator(seed: seed, for: "settings of the run")
        let kinds: [(value: Operation.Kind, weight: Int)] = [(.pause, 3), (.set, 2), (.limit, 4)]
        for _ in 0..<options["settings"] * faultMilliseconds / 60_000 {
            var operation = drawOperation(
                random.pickWeighted(kinds), withinMilliseconds: faultMilliseconds, using: &random)
            operation.queue = Int.random(in: 0..<options["queues"], using: &random)
            operations.append(operation)
            guard operation.kind == .limit, random.drawBool(percent: 40) else { continue }
            // Submit a burst of long tasks to the queue, because the normal load rarely reaches the limit that this
            // operation sets.
            var burst = drawOperation(.submit, withinMilliseconds: faultMilliseconds, using: &random)
            burst.at = min(faultMilliseconds - 1, operation.at + random.drawLogUniform(in: 300...4000))
            burst.queue = operation.queue
            burst.style = .long
            burst.count = Int.random(in: 4...12, using: &random)
            operations.append(burst)
        }
    }

    /// Adds about one change per schedule per minute.
    private mutating func drawScheduleChanges() {
        var random = SeededGenerator(seed: seed, for: "schedules of the run")
        for _ in 0..<options["schedules"] * (1 + faultMilliseconds / 60_000) {
            operations.append(drawOperation(.schedule, withinMilliseconds: faultMilliseconds, using: &random))
        }
    }

    /// Adds the operations of `ScenarioClients`. Must be called after the other operations are numbered. Task serial
    /// numbers are derived from operation numbers, and must not change when scenarios are added.
    private mutating func drawScenarios(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "errands of the run")
        for _ in 0..<options["scenarios"] * time / 60_000 {
            var operation = drawOperation(.scenario, withinMilliseconds: time, using: &random)
            operation.number = operations.count
            operations.append(operation)
        }
    }

    private mutating func drawTenantBursts(withinMilliseconds time: Int) {
        guard hasTenants else { return }
        var random = SeededGenerator(seed: seed, for: "tenants of the run")
        for _ in 0..<options["tenants"] * time / 60_000 {
            var operation = drawOperation(.tenantBurst, withinMilliseconds: time, using: &random)
            operation.number = operations.count
            operations.append(operation)
        }
    }

    private mutating func drawEarlierStateQueries(withinMilliseconds time: Int) {
        var random = SeededGenerator(seed: seed, for: "pasts of the run")
        for _ in 0..<options["history-queries"] * time / 60_000 {
            operations.append(drawOperation(.earlierState, withinMilliseconds: time, using: &random))
        }
    }

    /// Adds submissions that go to a node just after a fault has isolated it. The node's permit to start tasks is still
    /// valid at that point, and expires while the requests are pending.
    private mutating func drawRequestsToIsolatedNodes() {
        var random = SeededGenerator(seed: seed, for: "requests before comebacks")
        for fault in faults where fault.kind == .isolateThenRestartOthers {
            for _ in 0..<Int.random(in: 1...4, using: &random) {
                var operation = drawOperation(.submit, withinMilliseconds: faultMilliseconds, using: &random)
                operation.at = min(faultMilliseconds - 1, fault.at + random.drawLogUniform(in: 1...2500))
                operation.node = fault.node
                operation.count = 1
                operations.append(operation)
            }
        }
    }

    /// Adds subscription changes and messages. Some subscriptions are created early, so that most messages have a
    /// subscriber.
    private mutating func drawTopicOperations(withinMilliseconds time: Int) {
        guard options["topics"] > 0 else { return }
        var random = SeededGenerator(seed: seed, for: "topics of the run")
        let messages = max(1, options["topics"] * time / 60_000)
        for number in 0..<4 + messages / 3 {
            operations.append(
                drawOperation(.subscribe, withinMilliseconds: number < 4 ? min(10_000, time) : time, using: &random))
        }
        for _ in 0..<messages { operations.append(drawOperation(.publish, withinMilliseconds: time, using: &random)) }
    }

    private func drawOperation(
        _ kind: Operation.Kind, withinMilliseconds time: Int, using random: inout SeededGenerator
    ) -> Operation {
        Operation(
            number: 0, at: Int.random(in: 0..<max(1, time), using: &random), kind: kind,
            node: Int.random(in: 0..<nodes, using: &random), salt: random.next())
    }

    /// Returns the approximate time for which a task of this style occupies a slot.
    private static func meanRunSeconds(of style: TaskStyle) -> Double {
        switch style {
        case .long: 4
        case .ignoresCancellation, .hanging: 2
        case .once: 0.5
        case .flaky, .failing: 0.15
        case .quick, .failsPermanently, .delayed, .expiring, .dependent: 0.04
        case .poison: 20
        }
    }

    // MARK: Tasks

    /// Returns the tasks that an operation submits. Each submission attempt gets its own serial numbers.
    func tasks(of operation: Operation, attempt: Int) -> [PlannedTask] {
        var random = SeededGenerator(seed: operation.salt)
        let styles = TaskStyle.allCases.map { (value: $0, weight: $0 == .poison ? 0 : options[$0.rawValue]) }
        return (0..<operation.count).map { index in
            let style = operation.isMixed ? random.pickWeighted(styles) : operation.style
            var own = random.makeIndependentGenerator()
            var task = PlannedTask(
                style, serial: "\(operation.number).\(attempt).\(index)", percent: workPercent,
                isPrioritized: operation.isPrioritized, hasRedis: hasRedis, using: &own)
            if operation.count <= 10, let key = drawOrderingKey(for: style, of: operation, using: &own) {
                task.setOrderingKey(key)
            }
            task.assignRandomQueue(queueCount: options["queues"], using: &own)
            if let queue = operation.queue { task.spec.queue = PlannedTask.queueName(queue) }
            if own.drawBool(percent: options["callbacks"]) { task.addCallbackURL() }
            if nodes > 1, style != .poison, own.drawBool(percent: options["rare"]) {
                task.spec.type = SimulatedHandler.rareType
            }
            if options["workers"] > 0, style.canRunOnWorker {
                // Use a separate random generator, so that enabling workers changes nothing else about the tasks.
                var draw = SeededGenerator(seed: operation.salt &+ UInt64(index), for: "what workers run")
                if draw.drawBool(percent: 25) { task.spec.type = SimulatedWorkers.taskType }
            }
            if operation.hasKeys {
                task.setIdempotencyKey(
                    "crowd \(operation.number).\(attempt).\(index)",
                    body: BodyDigest(high: operation.salt, low: UInt64(index)))
            }
            return task
        }
    }

    /// Returns the task that an operation submits under an idempotency key. The task is identical on every attempt.
    /// With `isConflicting`, the task has the same key and a different body.
    func taskWithIdempotencyKey(of operation: Operation, isConflicting: Bool = false) -> PlannedTask {
        var random = SeededGenerator(seed: operation.salt)
        var task = PlannedTask(
            operation.style, serial: "\(operation.number).\(isConflicting ? "other" : "key").0", percent: workPercent,
            isPrioritized: operation.isPrioritized, hasRedis: hasRedis, using: &random)
        let orderingKey = drawOrderingKey(for: operation.style, of: operation, using: &random)
        if let orderingKey { task.setOrderingKey(orderingKey) }
        if random.drawBool(percent: options["callbacks"]) { task.addCallbackURL() }
        // Keys come in pairs that are equal as Unicode strings but have different bytes.
        let accent = operation.number.isMultiple(of: 2) ? "\u{e9}" : "e\u{301}"
        task.setIdempotencyKey(
            "cl\(accent) \(operation.number / 2)", body: BodyDigest(high: operation.salt, low: isConflicting ? 1 : 0))
        return task
    }

    /// Returns a random ordering key for a task, or nil if the task gets no key. There are only six keys, so that tasks
    /// wait for each other. Only short tasks get a key, so that all tasks finish in time.
    private func drawOrderingKey(
        for style: TaskStyle, of operation: Operation, using random: inout SeededGenerator
    ) -> String? {
        guard [.quick, .flaky, .failing, .once].contains(style), random.drawBool(percent: options["ordered"]) else {
            return nil
        }
        return "order \(operation.salt % 6)"
    }
}
