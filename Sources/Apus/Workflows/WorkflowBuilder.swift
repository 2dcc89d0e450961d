import Foundation

/// A step of a workflow, for which others can wait.
public protocol WorkflowStep: Sendable {
    /// What its workflow calls it.
    var ref: String { get }
}

/// Tasks that depend on each other, and are accepted as one. `Client.submit` sends a large one in parts.
///
///     var report = WorkflowBuilder("report", onTaskFailure: .pause)
///     let pages = try report.add(group: "pages", urls.map { Count(url: $0) })
///     let sum = try report.add("sum", AddUp(), joining: pages)
///     let boss = try report.add("boss", Approval<Bool>(), after: [sum])
///     try report.add("send", Send(), after: [sum, boss])
///
/// A workflow has up to 1,000 steps outside of groups, and 100,000 in 32 groups. No step has a key of its own.
public struct WorkflowBuilder: Sendable {
    public struct Step<Parameters: TaskParameters>: WorkflowStep {
        public let ref: String

        /// A step of a workflow that another process has built.
        public init(_ ref: String) { self.ref = ref }
    }

    /// Steps that are too many to be named one by one.
    public struct Group: Sendable {
        public let name: String

        public init(_ name: String) { self.name = name }
    }

    /// What follows when a step has failed for good.
    public enum FailurePolicy: String, Encodable, Sendable {
        /// Nothing more begins, and what has completed is undone.
        case stop
        /// Steps that do not depend on it still run.
        case `continue`
        /// Nothing is undone until somebody retries or cancels the workflow.
        case pause
    }

    /// When a callback runs.
    public enum Occasion: String, Sendable {
        case success = "on_success"
        case failure = "on_failure"
        case always
    }

    private struct Head: Encodable {
        var name: String?
        var policy: FailurePolicy

        enum CodingKeys: String, CodingKey {
            case name
            case policy = "on_task_failure"
        }
    }

    private let own: Head
    private var callbacks: [Occasion: Data] = [:]
    /// Steps by the name of their group.
    private var groups: [String: Int] = [:]
    /// Each comes behind those that it waits for, so they can be cut into parts anywhere.
    private(set) var steps: [(json: Data, parents: Int)] = []
    private(set) var types: Set<String> = []

    public init(_ name: String? = nil, onTaskFailure: FailurePolicy = .stop) {
        own = Head(name: name, policy: onTaskFailure)
    }

    /// Adds a step.
    ///
    /// - Parameters:
    ///   - ref: what it is called: 1...63 bytes.
    ///   - parents: up to 100. Their results are in `TaskContext.parents`.
    ///   - group: it waits for all steps of this group, and reads them with `TaskContext.results`.
    ///   - patience: counted from its submission; then it begins with what the group has.
    ///   - undo: runs if this step has completed and the workflow fails.
    @discardableResult
    public mutating func add<Parameters: TaskParameters>(
        _ ref: String, _ task: Parameters, after parents: [any WorkflowStep] = [], joining group: Group? = nil,
        waitingAtMost patience: Duration? = nil, undo: (any TaskParameters)? = nil, options: TaskOptions = TaskOptions()
    ) throws -> Step<Parameters> {
        let encoder = JSON.encoder()
        var step = try step(ref, task, parents, options)
        if let group { step.json = step.json.adding("after_group", try encoder.encode(group.name)) }
        if let patience { step.json = step.json.adding("wait_at_most", try encoder.encode(patience.seconds)) }
        if let undo { step.json = step.json.adding("compensate", try followUp(undo)) }
        steps.append(step)
        return Step(ref)
    }

    /// Adds steps to a group. They are called by its name and their number: `pages-0`, `pages-1` ...
    @discardableResult
    public mutating func add<Parameters: TaskParameters>(
        group name: String, _ tasks: some Sequence<Parameters>, after parents: [any WorkflowStep] = [],
        options: TaskOptions = TaskOptions()
    ) throws -> Group {
        let group = try JSON.encoder().encode(name)
        for task in tasks {
            let step = try step("\(name)-\(groups[name, default: 0])", task, parents, options)
            steps.append((step.json.adding("group", group), step.parents))
            groups[name, default: 0] += 1
        }
        return Group(name)
    }

    /// Has a task run when the steps have ended. It reads the last ones with `TaskContext.results`.
    public mutating func on(_ occasion: Occasion, _ task: some TaskParameters) throws {
        callbacks[occasion] = try followUp(task)
    }

    /// This workflow as a task: a step of another one, or what a schedule submits. It has to fit a payload of 1 MiB.
    public func nested() throws -> NestedWorkflow {
        let body = try head().adding("tasks", Data.array(of: steps.map(\.json)))
        return NestedWorkflow(body: try JSONDecoder().decode(AnyJSON.self, from: body), types: types)
    }

    /// All but its steps. The same workflow gives the same bytes, as a repeat under a key needs.
    func head() throws -> Data {
        callbacks.sorted { $0.key.rawValue < $1.key.rawValue }.reduce(try JSON.encoder().encode(own)) {
            head, callback in
            head.adding(callback.key.rawValue, callback.value)
        }
    }

    private mutating func step<Parameters: TaskParameters>(
        _ ref: String, _ task: Parameters, _ parents: [any WorkflowStep], _ options: TaskOptions
    ) throws -> (json: Data, parents: Int) {
        var options = options
        if !parents.isEmpty { options.dependsOn = parents.map(\.ref) + (options.dependsOn ?? []) }
        types.formUnion(Declaration.types(in: task))
        let json = try Submission(task, options.filled(by: Parameters.options)).json()
        return (json.adding("ref", try JSON.encoder().encode(ref)), options.dependsOn?.count ?? 0)
    }

    /// A task that is submitted later has only these of the options of its type.
    private mutating func followUp<Parameters: TaskParameters>(_ task: Parameters) throws -> Data {
        let all = Parameters.options
        types.formUnion(Declaration.types(in: task))
        let options = TaskOptions(
            queue: all.queue, priority: all.priority, maxRetries: all.maxRetries, timeout: all.timeout, retry: all.retry
        )
        return try Submission(task, options).json()
    }
}

/// A task that starts a workflow, and ends as that does. `WorkflowBuilder.nested` makes one.
public struct NestedWorkflow: TaskParameters {
    public static let taskType = "apus.workflow"

    public struct Output: Codable, Sendable {
        /// The id of the workflow.
        public let workflow: String
        private let results: [String: AnyJSON]

        /// - Returns: nil: it is none of the last steps, for which no other one waits.
        public func result<Parameters>(of step: WorkflowBuilder.Step<Parameters>) throws -> Parameters.Output? {
            try results[step.ref].map {
                try JSON.decoder().decode(Parameters.Output.self, from: JSONEncoder().encode($0))
            }
        }
    }

    private let body: AnyJSON
    /// Of its steps.
    let types: Set<String>

    init(body: AnyJSON, types: Set<String>) {
        self.body = body
        self.types = types
    }

    public init(from decoder: any Decoder) throws { self.init(body: try AnyJSON(from: decoder), types: []) }

    public func encode(to encoder: any Encoder) throws { try body.encode(to: encoder) }
}
