import Testing

@testable import ApusPrimitives

@Suite struct HTTPDateTests {
    /// The time that all examples in RFC 9110, section 5.6.7 denote.
    private static let exampleTime = Timestamp(milliseconds: 784_111_777_000)
    private static let now = Timestamp(milliseconds: 1_800_000_000_000)

    @Test(arguments: [
        "Sun, 06 Nov 1994 08:49:37 GMT", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994",
        "sun, 06 nov 1994 08:49:37 gmt", "Sun, 6 Nov 1994 08:49:37 UTC",
    ])
    func allDateFormatsAreParsed(text: String) { #expect(Timestamp(httpDate: text, now: Self.now) == Self.exampleTime) }

    @Test func dateIsFormattedAsIMFFixdate() { #expect(Self.exampleTime.httpDate == "Sun, 06 Nov 1994 08:49:37 GMT") }

    @Test(arguments: [("94", 1994), ("27", 2027), ("77", 2077), ("78", 1978)])
    func twoDigitYearIsAtMostFiftyYearsAhead(year: String, expectedYear: Int) throws {
        let time = try #require(Timestamp(httpDate: "Sunday, 06-Nov-\(year) 08:49:37 GMT", now: Self.now))
        #expect(time.rfc3339.hasPrefix("\(expectedYear)-11-06T08:49:37"))
    }

    @Test(arguments: [
        "", "soon", "Sun, 06 Nov 1994 08:49:37", "Sun, 06 Nov 1994 08:49:37 CET", "Sun, 31 Feb 1994 08:49:37 GMT",
        "Sun, 06 Non 1994 08:49:37 GMT", "Sun, 06 Nov 1994 25:49:37 GMT", "06 Nov 1994 08:49:37 GMT x", "- - - - - GMT",
        "Sun, 06 Nov -4 08:49:37 GMT",
    ])
    func invalidDateIsRejected(text: String) { #expect(Timestamp(httpDate: text, now: Self.now) == nil) }

    /// Covers the years 1970 to 9999, and checks that the weekday repeats after seven days.
    @Test(arguments: 0..<200 as Range<UInt64>) func formattedDateRoundTrips(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        let time = Timestamp(milliseconds: Int64.random(in: 0...253_402_300_799, using: &random) * 1000)
        #expect(Timestamp(httpDate: time.httpDate, now: Self.now) == time)
        let next = Timestamp(milliseconds: min(time.milliseconds + 7 * 86_400_000, 253_402_300_799_000))
        if next.milliseconds - time.milliseconds == 7 * 86_400_000 {
            #expect(next.httpDate.prefix(3) == time.httpDate.prefix(3))
        }
    }
}
