#if DEBUG
import Glibc

/// Tests of upgrades run some nodes as if they were of an earlier version: those do not know a task's latest fields.
enum EarlierVersion {
    /// The last field that is known. In the environment, since a test runs whole processes.
    static let taskFields: UInt64 =
        getenv("TEST_APUS_KNOWN_TASK_FIELDS").flatMap { UInt64(String(cString: $0)) } ?? .max
}
#endif
