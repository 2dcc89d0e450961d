/// The proleptic Gregorian calendar, in whole days since 1970-01-01.
/// Algorithms: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms". They count in 400-year eras that begin
/// on March 1, so that the leap day is the last day of its year.
public enum CivilTime {
    public static let daySeconds: Int64 = 86_400

    public static func daysSinceEpoch(year: Int64, month: Int64, day: Int64) -> Int64 {
        let year = month <= 2 ? year - 1 : year
        let era = (year >= 0 ? year : year - 399) / 400
        let yearOfEra = year - era * 400
        let dayOfYear = (153 * (month > 2 ? month - 3 : month + 9) + 2) / 5 + day - 1
        return era * 146_097 + yearOfEra * 365 + yearOfEra / 4 - yearOfEra / 100 + dayOfYear - 719_468
    }

    public static func date(ofDaySinceEpoch number: Int64) -> (year: Int64, month: Int64, day: Int64) {
        let shifted = number + 719_468
        let era = (shifted >= 0 ? shifted : shifted - 146_096) / 146_097
        let dayOfEra = shifted - era * 146_097
        let yearOfEra = (dayOfEra - dayOfEra / 1460 + dayOfEra / 36_524 - dayOfEra / 146_096) / 365
        let dayOfYear = dayOfEra - (365 * yearOfEra + yearOfEra / 4 - yearOfEra / 100)
        let shiftedMonth = (5 * dayOfYear + 2) / 153
        let month = shiftedMonth < 10 ? shiftedMonth + 3 : shiftedMonth - 9
        let year = yearOfEra + era * 400 + (month <= 2 ? 1 : 0)
        return (year, month, dayOfYear - (153 * shiftedMonth + 2) / 5 + 1)
    }

    public static func daysInMonth(_ month: Int64, ofYear year: Int64) -> Int64 {
        switch month {
        case 4, 6, 9, 11: 30
        case 2: year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) ? 29 : 28
        default: 31
        }
    }

    /// Returns the weekday of a day since 1970, where 0 is Sunday.
    public static func weekday(ofDaySinceEpoch number: Int64) -> Int64 { flooredModulo(number + 4, by: 7) }

    public static func daysSinceEpoch(ofSecondSinceEpoch second: Int64) -> Int64 {
        (second - flooredModulo(second, by: daySeconds)) / daySeconds
    }

    /// Returns the remainder of a floored division, which is never negative.
    public static func flooredModulo(_ value: Int64, by divisor: Int64) -> Int64 {
        let remainder = value % divisor
        return remainder < 0 ? remainder + divisor : remainder
    }
}
