import Glibc

/// Shortens the slowest property tests and simulations unless `APUS_QUICK` is 0.
///
/// `scripts/test` sets that value with `--thorough` or `--filter`.
public enum TestScale {
    public static let isQuick = getenv("APUS_QUICK").map { String(cString: $0) } != "0"

    /// Returns the seeds or cases to run: all of them, or in a quick run the first and every `step`th after it.
    public static func sample<Case>(_ cases: some Sequence<Case>, every step: Int) -> [Case] {
        cases.enumerated().filter { !isQuick || $0.offset.isMultiple(of: step) }.map(\.element)
    }
}
