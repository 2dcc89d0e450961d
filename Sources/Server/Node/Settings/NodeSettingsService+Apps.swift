import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// App declarations. They are stored in the cluster's settings, so that they outlive the node that accepted them.
extension NodeSettingsService {
    func declareApp(_ draft: AppDraft, isDryRun: Bool) async -> AppOutcome {
        let declaredTypes = draft.types.map(\.name)
        let known = Set(
            await node.typeService.submittableTypes(
                including: Set(draft.schedules.flatMap(\.task.requiredTypes)).subtracting(declaredTypes))
                + declaredTypes)
        var schedules: [ScheduleSettings] = []
        for schedule in draft.schedules {
            if let type = schedule.task.requiredTypes.first(where: { !known.contains($0) && $0 != TaskSpec.backupType })
            {
                return .unknownTaskType(
                    type, schedule: schedule.name, nearest: nearestName(to: type, among: known.indexSorted()))
            }
            guard schedule.task.callbackURL == nil || node.configuration.signsCallbacks else {
                return .callbackUnsigned
            }
            do throws(ScheduleError) {
                schedules.append(try NodeScheduleService(node: node).scheduleSettings(of: schedule))
            } catch {
                return .unknownTimeZone(error.description, schedule: schedule.name)
            }
        }
        let declaration = AppDeclaration(
            name: draft.name, types: draft.types, queues: draft.queues, schedules: schedules)
        let outcome = await applyAppChange(.app(declaration), toAppNamed: draft.name, isDryRun: isDryRun)
        // Declare the app's task types, so that clients can submit tasks before any worker has started. Declaring fails
        // if the cluster has reached its limit on task types. That failure is ignored here, because later submissions
        // of those types report it.
        if case .applied = outcome, !isDryRun {
            _ = await node.typeService.replaceBuiltinHandlers(ofTypes: declaredTypes)
            _ = await node.typeService.declareTaskTypes(declaredTypes)
        }
        return outcome
    }

    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome {
        await applyAppChange(.deleteApp(name), toAppNamed: name, isDryRun: isDryRun)
    }

    private func applyAppChange(_ operation: SettingsOperation, toAppNamed app: String, isDryRun: Bool) async
        -> AppOutcome
    {
        guard let view = node.view else {
            return .unavailable(
                await node.healthService.notReadyReason() ?? "\(node.name) has not joined a cluster yet")
        }
        switch isDryRun ? preview(operation, in: view) : await changeSettings(operation) {
        case .applied(let settings):
            return .applied(AppReportDocument(app, from: view.settings, to: settings, isDryRun: isDryRun))
        case .rejected(let rejection): return .rejected(rejection)
        case .unavailable(let reason): return .unavailable(reason)
        case .unconfirmed(let reason): return .unconfirmed(reason)
        }
    }

    /// Returns the outcome that a settings change would have, without making it.
    private func preview(_ operation: SettingsOperation, in view: View) -> SettingsOutcome {
        do { return .applied(try view.settings.applying(operation, forViewNumber: view.number &+ 1)) } catch {
            return .rejected(error)
        }
    }
}
