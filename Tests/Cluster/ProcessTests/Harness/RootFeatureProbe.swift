import Foundation

/// Tries once whether a kernel feature that needs root works on this machine.
struct RootFeatureProbe: Sendable {
    private let unavailableReason: Task<String?, Never>

    /// Starts the probe. `feature` and `reasonIfNotRoot` appear in the message of a skipped test.
    init(_ feature: String, reasonIfNotRoot: String, use: @escaping @Sendable (Supervisor) async throws -> Void) {
        unavailableReason = Task {
            guard geteuid() == 0 else { return reasonIfNotRoot }
            do {
                let supervisor = try Supervisor()
                do {
                    try await use(supervisor)
                } catch {
                    try await supervisor.tearDown()
                    throw error
                }
                try await supervisor.tearDown()
                return nil
            } catch {
                return "\(feature) are not to be had here: \(error)"
            }
        }
    }

    /// Whether the feature works, for use in `.enabled`. Prints the reason if it does not.
    var isAvailable: Bool {
        get async {
            guard let reason = await unavailableReason.value else { return true }
            print("skipped: \(reason)")
            return false
        }
    }
}
