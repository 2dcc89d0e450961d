import ApusPrimitives
import ApusTaskLedger

/// The behavior of a simulated task. The raw values are the option names on the command line.
package enum TaskStyle: String, CaseIterable, Sendable {
    case quick
    case flaky
    case failing
    case failsPermanently = "permanent-failure"
    case long
    case once
    case delayed
    case expiring
    case hanging
    case ignoresCancellation = "ignores-cancel"
    case poison
    case dependent

    var meaning: String {
        switch self {
        case .quick: "completes quickly"
        case .flaky: "fails a few times, then completes"
        case .failing: "fails on every attempt"
        case .failsPermanently: "fails with a non-retryable error"
        case .long: "runs for seconds"
        case .once: "runs at most once"
        case .delayed: "has a start delay"
        case .expiring: "expires unless it starts in time"
        case .hanging: "never finishes unless cancelled"
        case .ignoresCancellation: "ignores cancellation"
        case .poison: "crashes its node"
        case .dependent: "depends on earlier tasks"
        }
    }

    /// Whether a simulated worker can run tasks of this style. Workers follow the script, but do not run tasks that
    /// hang or crash a node.
    var canRunOnWorker: Bool {
        switch self {
        case .quick, .flaky, .failing, .failsPermanently, .long, .once, .delayed: true
        case .expiring, .hanging, .ignoresCancellation, .poison, .dependent: false
        }
    }

    var weights: [(Int, Int)] {
        switch self {
        case .quick: [(40, 1)]
        case .long: [(0, 1), (15, 2)]
        case .once: [(0, 1), (12, 2), (60, 1)]
        case .flaky, .delayed: [(0, 1), (10, 2)]
        case .dependent: [(0, 1), (25, 3)]
        case .failing, .expiring: [(0, 1), (6, 2)]
        case .failsPermanently, .hanging, .ignoresCancellation: [(0, 2), (2, 1)]
        case .poison: [(0, 5), (1, 1)]
        }
    }
}

/// A task that a simulated client submits, with the script that its handler follows.
struct PlannedTask {
    let style: TaskStyle
    let script: HandlerScript
    var spec: TaskSpec

    mutating func setOrderingKey(_ key: String) { spec.orderingKey = key }

    mutating func addCallbackURL() {
        spec.callbackURL = "https://receiver.example/\(Self.serialNumber(of: spec) ?? "")"
    }

    mutating func setIdempotencyKey(_ key: String, body: BodyDigest) {
        spec.idempotency = TaskSpec.Idempotency(key: key, body: body)
    }
}

extension PlannedTask {
    /// The metadata key of a submission's serial number, by which the checkers recognize the task wherever it appears.
    static let serialKey = "serial"

    /// The metadata key that groups tasks for listings and bulk cancellations.
    static let customerKey = "customer"
    static let customers = 8

    static func customerName(forSerial serial: String) -> String {
        String(serial.utf8.reduce(0) { ($0 * 31 + Int($1)) % 65_521 } % customers)
    }

    /// Makes the task depend on some acknowledged tasks. Prefers the newest tasks, which may still be unfinished.
    mutating func addRandomDependencies(on accepted: [TaskID], using random: inout SeededGenerator) {
        for _ in 0..<(random.drawBool(percent: 60) ? 1 : Int.random(in: 2...5, using: &random)) where !accepted.isEmpty
        {
            let back = Int.random(in: 0..<min(accepted.count, random.drawBool(percent: 80) ? 8 : 200), using: &random)
            let parent = accepted[accepted.count - 1 - back]
            if !spec.dependencies.parents.contains(parent) { spec.dependencies.parents.append(parent) }
        }
        let count = spec.dependencies.parents.count
        if count == 0 { spec.dependencies = .none }
        if count > 1, random.drawBool(percent: 30) {
            spec.dependencies.needed = UInt16.random(in: 1...UInt16(count), using: &random)
        }
    }

    /// Returns the name of the queue with this number. Queue 0 is the default queue.
    static func queueName(_ number: Int) -> String { number == 0 ? "default" : "queue-\(number)" }

    mutating func assignRandomQueue(queueCount queues: Int, using random: inout SeededGenerator) {
        guard queues > 1 else { return }
        spec.queue = Self.queueName(Int.random(in: 0..<queues, using: &random))
        if random.drawBool(percent: 50) { spec.fairnessKey = "key-\(Int.random(in: 0..<3, using: &random))" }
    }

    static func serialNumber(of spec: TaskSpec) -> String? { spec.metadata.first { $0.key == serialKey }?.value }

    /// Draws a random task of the given style.
    /// - Parameters:
    ///   - serial: An identifier that is unique within the run.
    ///   - percent: The percentage by which the handler's duration is scaled, so that the cluster can finish the work.
    init(
        _ style: TaskStyle, serial: String, percent: Int, isPrioritized: Bool, hasRedis: Bool,
        using random: inout SeededGenerator
    ) {
        var script = HandlerScript(milliseconds: UInt32(random.drawLogUniform(in: 1...200)))
        script.resultBytes = UInt32(random.drawBool(percent: 5) ? random.drawLogUniform(in: 100...20_000) : 8)
        var spec = TaskSpec(
            type: SimulatedHandler.taskType,
            priority: Priority(isPrioritized ? Int.random(in: 1...10, using: &random) : 5) ?? .normal,
            retry: RetryPolicy(maxRetries: 3, base: 200, maximum: 2000), timeout: 60_000,
            // The result's lifetime must exceed the longest simulation, because an expired outcome may be evicted.
            resultTTL: 86_400_000,
            metadata: [
                TaskSpec.Label(key: Self.serialKey, value: serial),
                TaskSpec.Label(key: Self.customerKey, value: Self.customerName(forSerial: serial)),
            ])
        if style != .quick { spec.submittedBy = serial }
        switch style {
        case .quick: break
        case .flaky: script.failures = UInt32.random(in: 1...3, using: &random)
        case .failing:
            script.outcome = .fails
            spec.retry.maxRetries = UInt16.random(in: 0...3, using: &random)
        case .failsPermanently: script.outcome = .failsPermanently
        case .long: script.milliseconds = UInt32(random.drawLogUniform(in: 1000...15_000))
        case .once:
            spec.delivery = .atMostOnce
            if random.drawBool(percent: 50) { script.milliseconds = UInt32(random.drawLogUniform(in: 100...4000)) }
            if random.drawBool(percent: 20) { script.outcome = .fails }
        case .delayed: spec.delay = UInt64(random.drawLogUniform(in: 10...60_000))
        case .expiring:
            spec.expiry = UInt64(random.drawLogUniform(in: 5...20_000))
            if random.drawBool(percent: 30) { spec.delay = UInt64(random.drawLogUniform(in: 5...20_000)) }
        case .hanging:
            script.outcome = .hangs
            spec.timeout = UInt32(random.drawLogUniform(in: 200...3000))
            spec.retry.maxRetries = UInt16.random(in: 0...1, using: &random)
        case .ignoresCancellation:
            script.outcome = .ignoresCancellation
            script.milliseconds = UInt32(random.drawLogUniform(in: 1000...8000))
            spec.timeout = UInt32(random.drawLogUniform(in: 200...3000))
            spec.retry.maxRetries = UInt16.random(in: 0...1, using: &random)
        case .poison: script.milliseconds = 20_000
        case .dependent:
            // The dependencies are chosen when the task is submitted.
            spec.dependencies.onFailure = random.pickWeighted([(value: .fail, weight: 1), (.run, 2), (.cancel, 1)])
            if random.drawBool(percent: 20) { spec.delay = UInt64(random.drawLogUniform(in: 10...10_000)) }
            if random.drawBool(percent: 10) { spec.expiry = spec.delay + UInt64(random.drawLogUniform(in: 5...20_000)) }
            if random.drawBool(percent: 10) { script.outcome = .failsPermanently }
        }
        if style != .poison { script.milliseconds = max(1, script.milliseconds * UInt32(percent) / 100) }
        let paddingBytes = random.drawBool(percent: 10) ? random.drawLogUniform(in: 50...3000) : 0
        spec.payload = script.payload(markedWith: serial, paddingBytes: paddingBytes)
        self.style = style
        self.script = script
        self.spec = spec
    }
}
