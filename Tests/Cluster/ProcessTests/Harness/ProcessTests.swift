import Foundation
import Testing

@testable import ApusClientCommands

private let isThoroughRun = ProcessInfo.processInfo.environment["APUS_THOROUGH"] == "1"

/// Clusters of real processes. A test process runs one test at a time; `scripts/test` runs several suites in parallel processes.
@Suite(.serialized, .timeLimit(.minutes(isThoroughRun ? 14 : 6)))
struct ProcessTests {
    /// Whether `APUS_THOROUGH=1` is set, which enables additional and longer tests that are too slow to run for every
    /// change.
    static let isThorough = isThoroughRun
}

extension Trait where Self == ConditionTrait {
    static var needsClusterTools: Self {
        .enabled(
            if: ["redis-server", "curl", "python3"].allSatisfy { findExecutable($0) != nil },
            "needs redis-server, curl and python3, which scripts/setup --tests installs")
    }
}
