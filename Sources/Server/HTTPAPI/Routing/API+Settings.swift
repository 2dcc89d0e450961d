import ApusPrimitives
import ApusService
import ApusViews

/// Reads and changes the cluster settings, which include queues, task types, subscriptions, schedules and apps.
extension API {
    /// Throws 503 unless a quorum has confirmed that the settings are current, so that no response contradicts an
    /// acknowledged change.
    @discardableResult
    func currentSettings() async throws(Problem) -> ClusterSettings {
        guard let settings = await service.settings.currentSettings() else {
            let cause = service.settings.lastSeen == nil ? "has not joined a cluster yet" : "cannot reach a quorum"
            throw .unavailable("\(service.nodeName) \(cause)")
        }
        return settings
    }

    /// Applies a change to the cluster settings, and returns the updated settings.
    func changeSettings(_ operation: SettingsOperation) async throws(Problem) -> ClusterSettings {
        try Self.settings(from: await service.settings.changeSettings(operation))
    }

    static func settings(from outcome: SettingsOutcome) throws(Problem) -> ClusterSettings {
        switch outcome {
        case .applied(let settings): return settings
        case .rejected(let rejection): throw .settingsRejected(rejection)
        case .unavailable(let reason): throw .changeNotApplied(reason)
        case .unconfirmed(let reason): throw .changeUnconfirmed(reason)
        }
    }
}

extension Problem {
    static func changeNotApplied(_ reason: String) -> Problem { .unavailable("\(reason); nothing was changed") }

    static func changeUnconfirmed(_ reason: String) -> Problem {
        .unavailable("\(reason); the change may still take effect", retryAfterSeconds: 2)
    }

    static func settingsRejected(_ rejection: SettingsRejection) -> Problem {
        switch rejection {
        case .tooManyQueues:
            Problem(
                .tooManyQueues,
                "at most \(Limits.configuredQueues) queues can have settings; reset another queue by setting all its fields to null"
            )
        case .tooManySubscriptions:
            Problem(
                .tooManySubscriptions,
                "the cluster allows \(Limits.subscriptions) subscriptions with a total "
                    + "size of \(Limits.subscriptionBytes) bytes; delete a subscription first")
        case .tooManyTypes:
            Problem(
                .tooManyTaskTypes,
                "at most \(Limits.configuredTypes) task types can have settings, with a total size of "
                    + "\(Limits.typeSettingsBytes) bytes; reset another type by setting all its fields to null")
        case .tooManyTokens:
            Problem(
                .tooManyTokens,
                "the cluster allows \(Limits.tokens) API tokens with a total size of \(Limits.tokensBytes) bytes; revoke a token first"
            )
        case .tokenExists:
            Problem(.tokenExists, "a token with this name already exists; revoke it first or choose another name")
        case .invalid, .tooManySchedules, .schedulesTooLarge, .unknownSchedule, .tooManyApps, .sqsSettingsTooLarge:
            Problem.invalid(at: "", "the resulting settings would be invalid or exceed a limit; nothing was changed")
        }
    }
}
