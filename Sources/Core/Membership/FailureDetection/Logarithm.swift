/// Returns the natural logarithm, with the same result on every platform. The Swift standard library has no such
/// function, and the C libraries' versions differ in the last digit.
func naturalLogarithm(_ value: Double) -> Double {
    precondition(value > 0 && value.isFinite, "The logarithm needs a positive, finite value.")
    // Uses ln(m 2^e) = e ln 2 + 2 artanh((m - 1) / (m + 1)). Each term of the series is at least 9 times smaller than
    // the previous term.
    let t = (value.significand - 1) / (value.significand + 1)
    var power = t
    var sum = 0.0
    for term in 0..<20 {
        sum += power / Double(2 * term + 1)
        power *= t * t
    }
    return Double(value.exponent) * 0.693_147_180_559_945_3 + 2 * sum
}
