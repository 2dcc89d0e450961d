import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// What apps declare: a part of the cluster's settings, so that it survives whoever took it.
extension NodeService {
    func declare(_ draft: AppDraft, isTrial: Bool) async -> AppOutcome {
        let own = draft.types.map(\.name)
        let known = Set(await taskTypes(for: Set(draft.schedules.flatMap(\.task.requiredTypes)).subtracting(own)) + own)
        var schedules: [ScheduleSettings] = []
        for schedule in draft.schedules {
            if let type = schedule.task.requiredTypes.first(where: { !known.contains($0) && $0 != TaskSpec.backupType })
            {
                return .unknownTaskType(
                    type, schedule: schedule.name, nearest: nearestName(to: type, among: known.sorted()))
            }
            guard schedule.task.callbackURL == nil || signsCallbacks else { return .callbackUnsigned }
            do throws(ScheduleError) {
                schedules.append(try scheduleSettings(of: schedule))
            } catch {
                return .unknownTimeZone(error.description, schedule: schedule.name)
            }
        }
        let declaration = AppDeclaration(
            name: draft.name, types: draft.types, queues: draft.queues, schedules: schedules)
        let outcome = await carryOut(.app(declaration), on: draft.name, isTrial: isTrial)
        // Its tasks can be submitted before any worker is there. Who has no room for more types says so at the submission.
        if case .done = outcome, !isTrial { _ = await declare(own) }
        return outcome
    }

    func deleteApp(_ name: String, isTrial: Bool) async -> AppOutcome {
        await carryOut(.deleteApp(name), on: name, isTrial: isTrial)
    }

    private func carryOut(_ operation: SettingsOperation, on app: String, isTrial: Bool) async -> AppOutcome {
        guard let view = node.view else {
            return .unavailable(await unreadiness() ?? "\(node.name) has not joined a cluster yet")
        }
        switch view.settings.apps.isEmpty ? await hindrance(to: Limits.vocabularyOfApps, in: view) : nil {
        case nil: break
        case .tooOld(let name): return .tooOld(name)
        case .silent(let name):
            return .unavailable(
                "cannot check whether \(name) supports app declarations, because it is not responding; try again")
        }
        guard !isTrial else {
            do throws(SettingsRefusal) {
                let next = try view.settings.applying(operation, in: view.number &+ 1)
                return .done(AppReport(app, from: view.settings, to: next))
            } catch {
                return .refused(error)
            }
        }
        switch await change(operation) {
        case .done(let settings): return .done(AppReport(app, from: view.settings, to: settings))
        case .refused(let refusal): return .refused(refusal)
        case .unavailable(let reason): return .unavailable(reason)
        case .unconfirmed(let reason): return .unconfirmed(reason)
        }
    }
}
