import ApusPrimitives
import ApusViews
import ApusWire

/// The evidence and the latest plan for the successor of one view. `ViewDriver` starts a new state with each view.
struct PlanningState {
    /// A random value that distinguishes the views that this process forces.
    let salt: UInt64
    /// The evidence received about the installed view.
    private var evidence: [ViewChangeRequest] = []
    /// The inputs of the latest plan, or nil if no plan is in effect.
    private(set) var lastPlan: PlanInputs?

    init(salt: UInt64) { self.salt = salt }

    var evidenceCount: Int { evidence.count }

    /// Adds evidence, and returns false if it is a duplicate or exceeds `Limits.evidence`.
    mutating func recordEvidence(_ item: ViewChangeRequest) -> Bool {
        guard !evidence.contains(item), evidence.count < Limits.evidence else { return false }
        evidence.append(item)
        return true
    }

    func copyEvidence(into observed: inout Observations) {
        for item in evidence {
            switch item {
            case .promoteLearner(let request): observed.promotions.append(request)
            case .promotionFailed(let request): observed.failedPromotions.append(request)
            case .unreachable(let report): observed.unreachableBackups.append(report)
            case .drained(let ledger): observed.drainedLedgers.append(ledger)
            case .change(let change): observed.changes.append(change)
            case .shardsShipped(let shipped): observed.shippedShards.append(shipped)
            }
        }
    }

    /// Returns whether the latest plan is still valid for these inputs, and if so records their version numbers.
    mutating func tryReusePlan(for inputs: PlanInputs) -> Bool {
        guard let lastPlan, lastPlan.observed == inputs.observed, lastPlan.basis.hasSameRole(as: inputs.basis) else {
            return false
        }
        self.lastPlan?.basis = inputs.basis
        return true
    }

    mutating func recordPlan(for inputs: PlanInputs) { lastPlan = inputs }

    /// Discards the latest plan, and returns whether there was one.
    mutating func withdrawPlan() -> Bool { lastPlan.take() != nil }
}

/// The inputs of the latest plan for the next view. The plan is unchanged as long as its inputs are.
struct PlanInputs: Equatable {
    /// Version numbers of the sources of `observed`. While they are unchanged, `observed` does not need to be rebuilt.
    struct Basis: Equatable {
        var epoch: Int
        var view: UInt64
        var isConfirmed: Bool
        var isDraining: Bool
        var members: UInt64
        var links: UInt64
        /// The number of evidence items, which only grows until the next view.
        var evidence: Int
        var positions: Int
        var overriding: UInt64
        var tieMark: UInt64?
        var isTieMarkLost: Bool
        var treatsAbsentAsGone: Bool
        var successions: SuccessionSupport

        func hasSameRole(as other: Basis) -> Bool {
            (epoch, view, isConfirmed, isDraining)
                == (other.epoch, other.view, other.isConfirmed, other.isDraining)
        }
    }

    var basis: Basis
    var observed: Observations
}

extension Limits {
    /// The maximum number of evidence items for one view.
    static let evidence = 4096
}
