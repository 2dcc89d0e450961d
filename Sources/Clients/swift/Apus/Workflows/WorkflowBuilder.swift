import Foundation

/// A workflow step that other steps can depend on.
public protocol WorkflowStep: Sendable {
    /// The name of the step within its workflow.
    var ref: String { get }
}

/// Builds a workflow: a graph of dependent tasks that is submitted as a unit.
///
///     var report = WorkflowBuilder("report", onTaskFailure: .pause)
///     let pages = try report.add(group: "pages", urls.map { Count(url: $0) })
///     let sum = try report.add("sum", AddUp(), joining: pages)
///     let boss = try report.add("boss", Approval<Bool>(), after: [sum])
///     try report.add("send", Send(), after: [sum, boss])
///
/// A workflow can have up to 1,000 steps outside groups, plus 100,000 steps in up to 32 groups. Steps cannot have their
/// own idempotency or ordering keys. `Client.submit` sends a large workflow in several requests.
public struct WorkflowBuilder: Sendable {
    /// A typed reference to a step.
    public struct Step<Parameters: TaskParameters>: WorkflowStep {
        /// The name of the step within its workflow.
        public let ref: String

        /// Refers to a step by name, for example in a workflow that another process built.
        public init(_ ref: String) { self.ref = ref }
    }

    /// A named set of parallel steps that a later step can join, for fan-out and fan-in.
    public struct Group: Sendable {
        /// The name of the group.
        public let name: String

        /// Refers to a group by name.
        public init(_ name: String) { self.name = name }
    }

    /// What happens to the workflow when a step fails permanently.
    public enum FailurePolicy: String, Encodable, Sendable {
        /// No further steps start, and completed steps are compensated.
        case stop
        /// Steps that do not depend on the failed step still run.
        case `continue`
        /// Independent steps still run. The workflow then pauses, without compensation, until it is retried or cancelled.
        case pause
    }

    /// The workflow result that triggers a callback task.
    public enum CallbackEvent: String, Sendable {
        /// The workflow has completed.
        case success = "on_success"
        /// The workflow has failed.
        case failure = "on_failure"
        /// The workflow has finished in any way.
        case always
    }

    private struct Header: Encodable {
        var name: String?
        var policy: FailurePolicy

        enum CodingKeys: String, CodingKey {
            case name
            case policy = "on_task_failure"
        }
    }

    private let header: Header
    private var callbacks: [CallbackEvent: Data] = [:]
    /// The number of steps in each group, by group name.
    private var groupSizes: [String: Int] = [:]
    /// The JSON of each step, and its number of dependencies. Every step comes after its dependencies, so the list can
    /// be split into requests at any point.
    private(set) var steps: [(json: Data, parents: Int)] = []
    private(set) var types: Set<String> = []

    /// Creates an empty workflow with an optional name for task lists.
    public init(_ name: String? = nil, onTaskFailure: FailurePolicy = .stop) {
        header = Header(name: name, policy: onTaskFailure)
    }

    /// Adds a step.
    ///
    /// - Parameters:
    ///   - ref: The name of the step, 1 to 63 bytes long.
    ///   - task: The task that the step runs.
    ///   - parents: Up to 100 steps that must complete first. Their results are in `TaskContext.parents`.
    ///   - group: A group whose steps must all finish first. Read their results with `TaskContext.results()`.
    ///   - maxWait: How long to wait for the group, counted from submission. After that, the step starts with the
    ///     results that are available.
    ///   - undo: A compensating task, which runs if this step has completed and the workflow fails.
    ///   - options: Options for the step's task.
    @discardableResult
    public mutating func add<Parameters: TaskParameters>(
        _ ref: String, _ task: Parameters, after parents: [any WorkflowStep] = [], joining group: Group? = nil,
        waitingAtMost maxWait: Duration? = nil, undo: (any TaskParameters)? = nil, options: TaskOptions = TaskOptions()
    ) throws -> Step<Parameters> {
        try add(
            ref, task, after: parents, joining: group, waitingAtMost: maxWait, undo: undo, undoOptions: TaskOptions(),
            options: options)
    }

    /// Adds a step whose compensating task has its own options, such as a fairness key or an ordering key.
    @discardableResult
    public mutating func add<Parameters: TaskParameters>(
        _ ref: String, _ task: Parameters, after parents: [any WorkflowStep] = [], joining group: Group? = nil,
        waitingAtMost maxWait: Duration? = nil, undo: (any TaskParameters)?, undoOptions: TaskOptions,
        options: TaskOptions = TaskOptions()
    ) throws -> Step<Parameters> {
        var step = try encodeStep(named: ref, task: task, dependencies: parents, options: options)
        if let group {
            step.json = step.json.addingJSONMember("after_group", encodedValue: try JSON.encode(group.name))
        }
        if let maxWait {
            step.json = step.json.addingJSONMember("wait_at_most", encodedValue: try JSON.encode(maxWait.seconds))
        }
        if let undo {
            let compensation = try encodeCompensationOrCallback(undo, options: undoOptions)
            step.json = step.json.addingJSONMember("compensate", encodedValue: compensation)
        }
        steps.append(step)
        return Step(ref)
    }

    /// Adds steps to a group. The steps are named after the group and numbered: `pages-0`, `pages-1` and so on.
    @discardableResult
    public mutating func add<Parameters: TaskParameters>(
        group name: String, _ tasks: some Sequence<Parameters>, after parents: [any WorkflowStep] = [],
        options: TaskOptions = TaskOptions()
    ) throws -> Group {
        let group = try JSON.encode(name)
        for task in tasks {
            let step = try encodeStep(
                named: "\(name)-\(groupSizes[name, default: 0])", task: task, dependencies: parents, options: options)
            steps.append((step.json.addingJSONMember("group", encodedValue: group), step.parents))
            groupSizes[name, default: 0] += 1
        }
        return Group(name)
    }

    /// Sets a callback task that runs after the steps have finished. It can read the results of the final steps with
    /// `TaskContext.results()`.
    public mutating func on(_ event: CallbackEvent, _ task: some TaskParameters) throws {
        try on(event, task, options: TaskOptions())
    }

    /// Sets a callback task with its own options, such as a fairness key or an ordering key.
    public mutating func on(_ event: CallbackEvent, _ task: some TaskParameters, options: TaskOptions) throws {
        callbacks[event] = try encodeCompensationOrCallback(task, options: options)
    }

    /// Wraps this workflow in a task, for use as a step of another workflow or in a schedule. The workflow must fit
    /// within the 1 MiB payload limit.
    public func nested() throws -> NestedWorkflow {
        // The members are sorted as in every other payload, because idempotency compares bytes.
        func sorted(_ object: Data) throws -> RawJSON {
            try .object((RawJSON(unchecked: object).members ?? []).sorted { $0.name < $1.name })
        }
        let tasks = RawJSON.array(try steps.map { try sorted($0.json) })
        return NestedWorkflow(
            body: try sorted(encodedHeader().addingJSONMember("tasks", encodedValue: tasks.data)), types: types)
    }

    /// Returns a copy in which the JSON of each step and callback is transformed.
    func transformingTasks(_ transform: (Data) throws -> Data) rethrows -> WorkflowBuilder {
        var copy = self
        copy.steps = try steps.map { (try transform($0.json), $0.parents) }
        copy.callbacks = try callbacks.mapValues(transform)
        return copy
    }

    /// Encodes all fields of the workflow except its steps. The bytes are the same on every call, because a request
    /// that is retried with the same idempotency key must be identical to the original.
    func encodedHeader() throws -> Data {
        callbacks.sorted { $0.key.rawValue < $1.key.rawValue }.reduce(try JSON.encode(header)) {
            json, callback in
            json.addingJSONMember(callback.key.rawValue, encodedValue: callback.value)
        }
    }

    private mutating func encodeStep<Parameters: TaskParameters>(
        named ref: String, task: Parameters, dependencies parents: [any WorkflowStep], options: TaskOptions
    ) throws -> (json: Data, parents: Int) {
        var options = options
        if !parents.isEmpty { options.dependsOn = parents.map(\.ref) + (options.dependsOn ?? []) }
        types.formUnion(DeclaredTypes.taskTypes(in: task))
        let json = try Submission(task, options.merging(defaults: Parameters.options)).encodedJSON()
        return (
            json.addingJSONMember("ref", encodedValue: try JSON.encode(ref)), options.dependsOn?.count ?? 0
        )
    }

    /// Encodes a compensation or callback task. It inherits only the queue, priority, retry and timeout options of its
    /// type, which nodes of every version accept for such a task.
    private mutating func encodeCompensationOrCallback<Parameters: TaskParameters>(
        _ task: Parameters, options: TaskOptions
    ) throws -> Data {
        let all = Parameters.options
        types.formUnion(DeclaredTypes.taskTypes(in: task))
        let inherited = TaskOptions(
            queue: all.queue, priority: all.priority, maxRetries: all.maxRetries, timeout: all.timeout, retry: all.retry
        )
        return try Submission(task, options.merging(defaults: inherited)).encodedJSON()
    }
}

/// A task that starts a workflow, and finishes when that workflow finishes. Create one with `WorkflowBuilder.nested()`.
public struct NestedWorkflow: TaskParameters {
    /// The name of the built-in type.
    public static let taskType = "apus.workflow"

    /// The result of a nested workflow.
    public struct Output: Codable, Sendable {
        /// The ID of the workflow.
        public let workflow: String
        private let results: [String: RawJSON]

        /// Returns the result of a final step, or `nil` for any other step. A step is final if no other step depends on
        /// it.
        public func result<Parameters>(of step: WorkflowBuilder.Step<Parameters>) throws -> Parameters.Output? {
            try results[step.ref]?.decode(Parameters.Output.self)
        }
    }

    private let body: RawJSON
    /// The task types of the workflow's steps.
    let types: Set<String>

    init(body: RawJSON, types: Set<String>) {
        self.body = body
        self.types = types
    }

    /// Decodes a workflow definition.
    public init(from decoder: any Decoder) throws { self.init(body: try RawJSON(from: decoder), types: []) }

    /// Encodes the workflow definition.
    public func encode(to encoder: any Encoder) throws { try body.encode(to: encoder) }
}
