import Foundation
import Testing

/// Clusters of real processes. A test process runs one test at a time; `scripts/test` runs several suites in parallel processes.
@Suite(.serialized, .timeLimit(.minutes(6)))
struct ProcessTests {
    /// `APUS_THOROUGH=1`: longer tests, and more of them, than every change has to wait for.
    static let isThorough = ProcessInfo.processInfo.environment["APUS_THOROUGH"] == "1"
}
