import ApusPrimitives

/// All faults and client operations of one run, drawn in advance from a seed. The same seed and forced options produce
/// the same plan in every build.
///
/// A run begins with the fault phase, which starts when the cluster has formed, or immediately with the `early-faults`
/// option. The times of faults and operations are relative to the start of that phase. All faults are then healed, and
/// the cluster must recover during the healed phase.
package struct SimulationPlan: Sendable {
    package let seed: UInt64
    package let forced: [String: Int]
    package let filter: PlanFilter
    package let options: PlanOptions
    package internal(set) var faults: [Fault] = []
    package internal(set) var operations: [Operation] = []
    /// The initial number of nodes.
    package internal(set) var nodes: Int
    /// The duration of the fault phase.
    package internal(set) var faultMilliseconds: Int
    /// The duration of the healed phase, which follows the fault phase.
    package internal(set) var healedMilliseconds: Int
    /// The percentage by which handler durations are scaled, so that the cluster can finish the work.
    var workPercent = 100

    /// Generates the plan for a seed.
    /// - Parameters:
    ///   - forced: Option values to use instead of random values, by option name.
    ///   - filter: The parts of the generated plan to keep.
    package init(seed: UInt64, forced: [String: Int] = [:], filter: PlanFilter = PlanFilter()) {
        self.seed = seed
        self.forced = forced
        self.filter = filter
        options = PlanOptions(seed: seed, forced: forced)
        nodes = options["nodes"]
        let total = options["seconds"] * 1000
        faultMilliseconds = total * options["fault-percent"] / 100
        healedMilliseconds = total - faultMilliseconds
        drawFaults()
        drawOperations()
        filter.apply(to: &self)
    }

    package var copies: Int { options["copies"] }
    package var hasRedis: Bool { options["redis"] == 1 }
    package var allowsDataLoss: Bool { options["data-loss"] == 1 }

    /// The options, the faults and the number of operations, as lines of text.
    package var description: [String] {
        ["options: " + options.lines.joined(separator: " ")]
            + [
                "\(faults.count) faults in \(Fault.formatSeconds(faultMilliseconds)), followed by \(Fault.formatSeconds(healedMilliseconds)) without faults:"
            ]
            + faults.map { "  " + $0.description }
            + ["\(operations.count) operations, \(operations.reduce(0) { $0 + $1.count }) tasks"]
    }

    /// The command-line arguments that reproduce this plan.
    package var arguments: [String] {
        ["--seed", String(seed)] + forced.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" } + filter.arguments
    }
}

/// One planned action of a simulated client.
package struct Operation: Hashable, Sendable {
    package enum Kind: String, CaseIterable, Sendable {
        case submit
        /// Submits one task, and waits for its outcome.
        case submitAndWait
        /// Submits one task with an idempotency key, to one node or to two nodes at once. The client resends the task
        /// until it is accepted, and sometimes once more afterwards.
        case submitKeyed
        case lookup
        /// Waits for a task with a long poll.
        case wait
        case cancel
        case status
        /// Changes the priority or start time of a task.
        case change
        /// Retries an unsuccessful task.
        case retry
        case purge
        /// Retries or purges all dead letters that match a filter.
        case bulkChange
        /// Cancels all tasks of a customer.
        case bulkCancel
        /// Lists all tasks of a customer.
        case list
        /// Creates a backup file.
        case export
        /// Requests a task's history and the reason why the task is waiting.
        case diagnosis
        /// Requests the state of a task at an earlier time.
        case earlierState
        /// Submits a workflow, looks it up, and sometimes cancels it.
        case workflow
        /// Changes a setting of a queue.
        case set
        /// Pauses a queue, and resumes it after a while.
        case pause
        /// Creates, changes or deletes a schedule.
        case schedule
        /// Creates, changes or deletes a subscription.
        case subscribe
        /// Publishes a message.
        case publish
        /// Temporarily limits a queue or a task type.
        case limit
        /// Runs one scenario of `ScenarioClients`.
        case scenario
        /// Sends one burst of `TenantClients`.
        case tenantBurst
    }

    /// The operation's position in the generated plan, which the `operations=` filter refers to.
    package var number: Int
    package var at: Int
    package var kind: Kind
    /// The index of the node to contact first.
    package var node: Int
    /// The number of tasks to submit.
    package var count = 0
    package var style = TaskStyle.quick
    /// The number of the queue that the operation targets. Nil if each task gets a random queue.
    package var queue: Int?
    /// Whether each task of a batch gets a random style instead of `style`.
    package var isMixed = false
    package var isPrioritized = false
    /// Whether each task has its own idempotency key.
    package var hasKeys = false
    /// The seed for all random choices made when the operation is performed.
    package var salt: UInt64
}

/// Removes parts of a generated plan, so that a failing run can be minimized without generating a different plan.
package struct PlanFilter: Hashable, Sendable {
    /// The numbers of the faults to keep, or nil to keep all faults.
    package var faults: [Int]?
    package var operations: [Int]?
    /// The number of nodes to keep, or nil to keep all nodes. Faults on the removed nodes are dropped, and their
    /// operations move to the remaining nodes.
    package var firstNodes: Int?
    /// The time at which to end the fault phase and drop later operations, in milliseconds. Nil keeps the whole phase.
    package var until: Int?
    /// The maximum duration of the phase after the faults are healed, in milliseconds. Nil keeps the whole phase.
    package var healed: Int?

    package init() {}

    package static let names = ["faults", "operations", "first-nodes", "until", "healed"]

    /// Sets the filter called `name` from a command-line value.
    /// - Returns: False if `name` is not one of `names`, or `text` is not a valid value.
    package mutating func trySetFilter(named name: String, to text: String) -> Bool {
        switch name {
        case "faults":
            faults = Self.parseNumbers(text)
            return faults != nil
        case "operations":
            operations = Self.parseNumbers(text)
            return operations != nil
        case "first-nodes": firstNodes = Int(text)
        case "until": until = Int(text)
        case "healed": healed = Int(text)
        default: return false
        }
        return Int(text).map { $0 > 0 } ?? false
    }

    package var arguments: [String] {
        var all: [String] = []
        if let faults { all.append("faults=\(Self.formatNumbers(faults))") }
        if let operations { all.append("operations=\(Self.formatNumbers(operations))") }
        if let firstNodes { all.append("first-nodes=\(firstNodes)") }
        if let until { all.append("until=\(until)") }
        if let healed { all.append("healed=\(healed)") }
        return all
    }

    func apply(to plan: inout SimulationPlan) {
        if let faults {
            let kept = Set(faults)
            plan.faults.removeAll { !kept.contains($0.number) }
        }
        if let operations {
            let kept = Set(operations)
            plan.operations.removeAll { !kept.contains($0.number) }
        }
        if let until, until < plan.faultMilliseconds {
            plan.faultMilliseconds = until
            plan.faults.removeAll { $0.at >= until }
            plan.operations.removeAll { $0.at >= until }
        }
        if let healed { plan.healedMilliseconds = min(plan.healedMilliseconds, healed) }
        guard let firstNodes, firstNodes < plan.nodes else { return }
        plan.nodes = firstNodes
        plan.faults.removeAll { $0.node >= firstNodes || $0.other >= firstNodes }
        for index in plan.faults.indices { plan.faults[index].side &= 1 << firstNodes - 1 }
        plan.faults.removeAll {
            ($0.kind == .split || $0.kind == .flapping) && ($0.side == 0 || $0.side == 1 << firstNodes - 1)
        }
        for index in plan.operations.indices { plan.operations[index].node %= firstNodes }
    }

    /// Parses a list such as `1,4-7`, or `none` for an empty list. Returns nil if the text is invalid.
    private static func parseNumbers(_ text: String) -> [Int]? {
        if text == "none" { return [] }
        var all: [Int] = []
        for part in text.split(separator: ",", omittingEmptySubsequences: false) {
            let ends = part.split(separator: "-", omittingEmptySubsequences: false).map { Int($0) }
            guard let first = ends.first.flatMap({ $0 }), let last = ends.last.flatMap({ $0 }), ends.count <= 2,
                first >= 0, first <= last, last < 1_000_000
            else { return nil }
            all += Array(first...last)
        }
        return all
    }

    private static func formatNumbers(_ numbers: [Int]) -> String {
        guard !numbers.isEmpty else { return "none" }
        var parts: [String] = []
        var first = 0
        for index in numbers.indices where index + 1 == numbers.count || numbers[index + 1] != numbers[index] + 1 {
            parts.append(first == index ? "\(numbers[index])" : "\(numbers[first])-\(numbers[index])")
            first = index + 1
        }
        return parts.joined(separator: ",")
    }
}

/// The `name=value` arguments of the command line, parsed into forced options and a filter.
package struct PlanSettings: Sendable {
    package private(set) var forced: [String: Int] = [:]
    package private(set) var filter = PlanFilter()

    /// An invalid argument. The description also lists the valid choices.
    package struct ParseError: Error, CustomStringConvertible {
        package let description: String
    }

    package init(_ arguments: [String]) throws(ParseError) {
        for argument in arguments {
            guard let sign = argument.firstIndex(of: "=") else {
                throw ParseError(description: "\"\(argument)\": expected name=value")
            }
            let name = String(argument[..<sign])
            let text = String(argument[argument.index(after: sign)...])
            if PlanFilter.names.contains(name) {
                guard filter.trySetFilter(named: name, to: text) else {
                    throw ParseError(
                        description: "invalid value \"\(text)\" for \(name): expected numbers, such as 1,4-7 or 120000")
                }
                continue
            }
            guard let option = PlanOption.named(name) else {
                let nearest = nearestName(to: name, among: PlanOption.all.map(\.name) + PlanFilter.names)
                throw ParseError(
                    description: "unknown option \"\(name)\"" + (nearest.map { "; did you mean \($0)?" } ?? ""))
            }
            guard let value = option.parseValue(text) else {
                let known = option.names.isEmpty ? "\(option.range)" : option.names.joined(separator: ", ")
                throw ParseError(description: "invalid value \"\(text)\" for \(name): expected one of \(known)")
            }
            forced[name] = value
        }
    }
}
