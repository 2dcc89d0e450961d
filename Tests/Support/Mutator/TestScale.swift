import Glibc

/// Shortens the slowest property tests and simulations in the first tier of `scripts/test`, which sets `APUS_QUICK=1`.
///
/// Use it in the file that declares the test: the second tier finds the files that mention it, and runs their tests at full scale.
public enum TestScale {
    public static let isQuick = getenv("APUS_QUICK").map { String(cString: $0) } == "1"

    /// Returns the seeds or cases to run: all of them, or in a quick run the first and every `step`th after it.
    public static func sample<Case>(_ cases: some Sequence<Case>, every step: Int) -> [Case] {
        cases.enumerated().filter { !isQuick || $0.offset.isMultiple(of: step) }.map(\.element)
    }
}
