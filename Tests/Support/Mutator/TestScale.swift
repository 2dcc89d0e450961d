import Glibc

/// Shortens the slowest property tests and simulations if `APUS_QUICK` is 1.
///
/// `scripts/test` sets that variable, except with `--thorough` or `--filter`.
public enum TestScale {
    public static let isQuick = getenv("APUS_QUICK").map { String(cString: $0) } == "1"

    /// Returns the seeds or cases to run: all of them, or in a quick run the first and every `step`th after it.
    public static func sample<Case>(_ cases: some Sequence<Case>, every step: Int) -> [Case] {
        cases.enumerated().filter { !isQuick || $0.offset.isMultiple(of: step) }.map(\.element)
    }
}
