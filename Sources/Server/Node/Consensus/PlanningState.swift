import ApusPrimitives
import ApusViews
import ApusWire

/// The view change requests received during the current view, and the inputs of the latest plan for the next view.
/// `ViewDriver` replaces this state whenever it installs a view.
struct PlanningState {
    /// A random value that goes into any view that this process forces, that is, chooses without a majority. The value
    /// keeps that view distinct from a view that another node forces.
    let salt: UInt64
    /// The view change requests received since the current view was installed.
    private var evidence: [ViewChangeRequest] = []
    /// The inputs of the latest plan, or nil if no plan is in effect.
    private(set) var lastPlan: PlanInputs?

    init(salt: UInt64) { self.salt = salt }

    var evidenceCount: Int { evidence.count }

    /// Adds a view change request. Returns false if the request is a duplicate or `Limits.evidence` requests are
    /// already stored.
    mutating func tryAddViewChangeRequest(_ item: ViewChangeRequest) -> Bool {
        guard !evidence.contains(item), evidence.count < Limits.evidence else { return false }
        evidence.append(item)
        return true
    }

    func isImpairmentRequested(by process: NodeID) -> Bool { evidence.contains(.impairment(process, isImpaired: true)) }

    func copyViewChangeRequests(into observed: inout Observations) {
        for item in evidence {
            switch item {
            case .promoteLearner(let request): observed.promotions.append(request)
            case .promotionFailed(let request): observed.failedPromotions.append(request)
            case .unreachable(let report): observed.unreachableSecondaries.append(report)
            case .drained(let ledger): observed.drainedLedgers.append(ledger)
            case .change(let change): observed.changes.append(change)
            case .shardsShipped(let shipped): observed.shippedShards.append(shipped)
            case .handover(let handover): observed.handovers.append(handover)
            case .impairment(let process, isImpaired: true): observed.impaired.append(process)
            case .impairment(let process, isImpaired: false): observed.recovered.append(process)
            }
        }
    }

    /// Returns whether the latest plan for the next view is still valid for `inputs`. If so, also stores the change
    /// counters in `inputs.basis`, so that the next check only needs to compare those counters.
    mutating func tryReusePlan(for inputs: PlanInputs) -> Bool {
        guard let lastPlan, lastPlan.observed == inputs.observed,
            lastPlan.basis.hasSameViewAndNodeState(as: inputs.basis)
        else {
            return false
        }
        self.lastPlan?.basis = inputs.basis
        return true
    }

    mutating func recordPlan(for inputs: PlanInputs) { lastPlan = inputs }

    /// Discards the latest plan, and returns whether there was one.
    mutating func discardPlanIfPresent() -> Bool { lastPlan.take() != nil }
}

/// The inputs from which the next view is planned. Equal inputs produce the same plan.
struct PlanInputs: Equatable {
    /// A cheap summary of the planner's inputs, made of change counters and flags. The full inputs (`observed`) are
    /// rebuilt only when this summary changes.
    struct Basis: Equatable {
        var epoch: Int
        var view: UInt64
        var isConfirmed: Bool
        var isDraining: Bool
        var members: UInt64
        var links: UInt64
        var zones: Int
        /// The number of view change requests received. It serves as a change counter, because it only grows within one
        /// view.
        var evidence: Int
        var positions: Int
        var overriding: UInt64
        var dismissed: Int
        var tieMark: UInt64?
        var isTieMarkLost: Bool
        var treatsAbsentAsGone: Bool

        func hasSameViewAndNodeState(as other: Basis) -> Bool {
            (epoch, view, isConfirmed, isDraining, overriding)
                == (other.epoch, other.view, other.isConfirmed, other.isDraining, other.overriding)
        }
    }

    var basis: Basis
    var observed: Observations
}

extension Limits {
    /// The maximum number of view change requests that a node stores during one view.
    static let evidence = 4096
}
