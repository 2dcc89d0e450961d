/// The result of one run. The runner's processes exchange reports as JSON.
package struct SimulationReport: Codable, Sendable {
    package struct Failure: Codable, Hashable, Sendable {
        /// The raw value of the violated `Invariant`.
        package var property: String
        package var meaning: String
        package var detail: String
        /// The virtual time of the violation, in seconds.
        package var seconds: Double

        package init(property: String, meaning: String, detail: String, seconds: Double) {
            self.property = property
            self.meaning = meaning
            self.detail = detail
            self.seconds = seconds
        }
    }

    package var seed: UInt64
    package var failure: Failure?
    /// Why the final checks could not be made. Nil if they were, or if the run failed before them.
    package var inconclusiveReason: String?
    /// The raw values of the exemptions that kept a check from being made or from failing.
    package var exemptions: [String] = []
    /// The options and faults, as lines of text. Empty unless the run failed.
    package var plan: [String] = []
    /// The last lines of the event log. Empty unless the run failed.
    package var lastEvents: [String] = []
    package var traceHash: UInt64 = 0
    /// The virtual duration of the run, in seconds.
    package var seconds = 0.0
    package var events: UInt64 = 0
    /// The real duration of the run, in seconds.
    package var elapsed = 0.0
    package var nodes = 0
    /// The number of injected faults of each kind.
    package var faults: [String: Int] = [:]
    /// The number of faults of each kind that were skipped or weakened, because they would have destroyed more than
    /// Apus guarantees to survive.
    package var spared: [String: Int] = [:]
    /// Named counts of operations and checks, which show what the run exercised.
    package var counts: [String: Int] = [:]
    /// The number of attempts that were repeated although they had not failed, by cause.
    package var duplicates: [String: Int] = [:]
    /// Virtual seconds until the fault phase began. Nil if the run failed earlier.
    package var secondsToFaults: Double?
    /// Virtual seconds from healing the faults until all nodes had one complete view. Nil if that never happened.
    package var secondsToHealth: Double?
    /// The longest interval without an accepted submission during the fault phase, in virtual seconds.
    package var worstGap = 0.0

    package init(seed: UInt64) { self.seed = seed }
}
