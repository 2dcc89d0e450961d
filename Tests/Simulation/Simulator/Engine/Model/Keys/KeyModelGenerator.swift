import ApusPrimitives

/// Draws random tasks for `KeyModel`.
struct KeyModelGenerator {
    var random: SeededGenerator
    /// The keys of this run. They are few, so that tasks from different sources often share one.
    private let keys: [KeyModelTask.Key]
    /// How many more delays and expiry times may be drawn. Each one multiplies the states that the model explores.
    var remainingTimers = 0

    init(seed: UInt64, allowsShortPeriod: Bool) {
        var random = SeededGenerator(seed: seed, for: "key model")
        let allowed = KeyModelTask.Key.allCases.filter { allowsShortPeriod || $0 != .shortPeriod }
        keys = Array(allowed.shuffled(using: &random).prefix(Int.random(in: 1...3, using: &random)))
        self.random = random
    }

    mutating func drawTask(_ index: Int, from source: KeyModelTask.Source, possibleParents: [Int]) -> KeyModelTask {
        var task = KeyModelTask(source: source, request: KeyModelTask.Request(payloads: [index]))
        if source == .dependent || random.drawBool(percent: 35) {
            task.parent = possibleParents.randomElement(using: &random)
        }
        let mayMergePayloads = source != .schedule && task.parent == nil
        if random.drawBool(percent: 75) {
            task.key = keys.filter { mayMergePayloads || !$0.mergesPayloads }.randomElement(using: &random)
        }
        if random.drawBool(percent: 80) { task.tenant = random.drawBool(percent: 75) ? 0 : 1 }
        if remainingTimers > 0, random.drawBool(percent: 15) {
            remainingTimers -= 1
            task.request.isDelayed = source != .schedule && source != .subscription && random.drawBool(percent: 40)
            if !task.request.isDelayed { task.request.expiry = .running }
        }
        return task
    }
}

extension KeyModelTask {
    static let queue = "keys"

    /// Returns the JSON with which a client submits the task.
    ///
    /// - Parameter parentID: Returns the ID of a task that was submitted earlier.
    func submissionJSON(parentID: (Int) -> String) -> String {
        let index = request.payloads[0]
        // A subscription's keys are templates, which yield the keys of the other sources.
        let prefix = source == .subscription ? "{{payload.prefix}}" : "key"
        var fields = [
            #""task_type": "work", "queue": "\#(Self.queue)", "payload": \#(index), "metadata": {"index": "\#(index)"}"#,
            #""max_retries": 1, "retry": {"backoff": "none"}, "timeout": 7200"#,
        ]
        if workflow != nil, source != .subscription { fields.append(#""ref": "t\#(index)""#) }
        if let parent {
            let reference = workflow == nil ? parentID(parent) : "t\(parent)"
            fields.append(#""depends_on": ["\#(reference)"], "on_dependency_failure": "cancel""#)
        }
        if let tenant { fields.append(#""fairness_key": "\#(prefix)-\#(tenant)""#) }
        if let key { fields.append(key.field(named: "\(prefix)-\(key.rawValue)")) }
        if request.isDelayed { fields.append(#""delay": \#(ModelTask.shortSeconds)"#) }
        if request.expiry == .running { fields.append(#""expires_in": \#(ModelTask.shortSeconds)"#) }
        return "{" + fields.joined(separator: ", ") + "}"
    }
}

extension KeyModelTask.Key {
    fileprivate func field(named name: String) -> String {
        switch self {
        case .ordering, .otherOrdering: #""ordering_key": "\#(name)""#
        case .untilStart: #""unique": "\#(name)""#
        case .untilEnd: #""unique": {"key": "\#(name)", "until": "end"}"#
        case .shortPeriod: #""unique": {"key": "\#(name)", "until": \#(ModelTask.shortSeconds)}"#
        case .longPeriod: #""unique": {"key": "\#(name)", "until": 7200}"#
        case .replace, .append: #""unique": {"key": "\#(name)", "on_repeat": "\#(rawValue)"}"#
        }
    }
}
