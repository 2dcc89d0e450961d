import ApusPrimitives
import ApusService
import ApusViews

/// The settings of the cluster, which hold queues, types of tasks, subscriptions, schedules and apps.
extension API {
    func currentSettings() throws(Problem) -> ClusterSettings {
        guard let settings = service.settings else {
            throw .unavailable("\(service.nodeName) is a member of no cluster yet")
        }
        return settings
    }

    /// - Returns: the settings as they are now.
    func changeSettings(_ operation: SettingsOperation) async throws(Problem) -> ClusterSettings {
        switch await service.change(operation) {
        case .done(let settings): return settings
        case .refused(let refusal): throw .refused(refusal)
        case .unavailable(let reason): throw .unchanged(reason)
        case .unconfirmed(let reason): throw .perhapsChanged(reason)
        }
    }
}

extension Problem {
    static func unchanged(_ reason: String) -> Problem { .unavailable("\(reason); nothing was changed") }

    static func perhapsChanged(_ reason: String) -> Problem {
        .unavailable("\(reason); it may still be changed", retryAfter: 2)
    }

    static func refused(_ refusal: SettingsRefusal) -> Problem {
        switch refusal {
        case .tooManyQueues:
            Problem(
                .tooManyQueues,
                "\(Limits.configuredQueues) queues have settings: take those of another one back, by null for each")
        case .tooManySubscriptions:
            Problem(
                .tooManySubscriptions,
                "there may be \(Limits.subscriptions) subscriptions, which take \(Limits.subscriptionBytes) bytes together: "
                    + "end another one")
        case .tooManyTypes:
            Problem(
                .tooManyTaskTypes,
                "\(Limits.configuredTypes) types of tasks may have settings, which take \(Limits.typeSettingsBytes) bytes "
                    + "together: take those of another one back, by null for each")
        case .tooManyTokens:
            Problem(
                .tooManyTokens,
                "there may be \(Limits.tokens) tokens, which take \(Limits.tokensBytes) bytes together: revoke another one"
            )
        case .tokenExists:
            Problem(.tokenExists, "a token of this name holds: revoke it first, or give the new one another name")
        case .invalid, .tooManySchedules, .schedulesTooLarge, .unknownSchedule, .tooManyApps:
            Problem.invalid("", "the settings would break a rule; nothing was changed")
        }
    }
}
