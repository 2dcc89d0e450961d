#if DEBUG
import Glibc

/// Lets upgrade tests run a node as if it were an earlier release that does not know the newest task fields.
enum EarlierVersion {
    /// The highest task field number that this node knows. Read from the environment, because the tests run separate
    /// processes.
    static let taskFields: UInt64 =
        getenv("TEST_APUS_KNOWN_TASK_FIELDS").flatMap { UInt64(String(cString: $0)) } ?? .max
}
#endif
