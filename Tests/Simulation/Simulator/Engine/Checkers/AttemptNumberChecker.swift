import ApusPrimitives
import ApusTaskLedger

/// Checks that a task's history gives each attempt the number that its handler was told.
enum AttemptNumberChecker {
    static func problem(in transitions: [TaskTransition], runs: [Observations.HandlerRun]) -> String? {
        for transition in transitions where transition.kind == .leased {
            guard let token = transition.token, let number = transition.attempt else { continue }
            // A token can recur in a ledger that has adopted the task.
            let told = runs.filter { $0.token == token }.map(\.number)
            if !told.isEmpty, !told.contains(number) {
                return "\(token) ran as attempt \(told), but is listed as \(number)"
            }
        }
        return nil
    }
}
