"""The opening hours, the holidays and the drills' windows."""

from dataclasses import dataclass, field
from datetime import date, timedelta

from .clock import ZONE

# A Monday. It is in the future, because the client compares an ID token's expiry with the real time.
FIRST_DAY = date(2040, 7, 2)
HOLIDAYS = ((1, 1), (4, 19), (4, 22), (5, 6), (5, 27), (8, 27), (12, 25), (12, 26))
OPENS, CLOSES = "08:00", "20:00"
DRILL_OPENS, DRILL_CLOSES = "14:00", "14:30"


def day_number(number: int) -> date:
    return FIRST_DAY + timedelta(number)


def holidays_file(last_year: int) -> str:
    years = range(FIRST_DAY.year, last_year + 1)
    return "".join(f"{date(year, *day)} Holiday\n" for year in years for day in HOLIDAYS)


@dataclass
class Timetable:
    is_always_open: bool
    drills: list[date] = field(default_factory=list)

    def is_holiday(self, day: date) -> bool:
        return not self.is_always_open and (day.month, day.day) in HOLIDAYS

    def is_open(self, day: date) -> bool:
        return self.is_always_open or (day.weekday() < 5 and not self.is_holiday(day))

    def file(self, with_drills: bool) -> str:
        text = f'zone = "{ZONE.key}"\n'
        if self.is_always_open:
            text += "always_open = true\n"
        else:
            text += '[[weekly]]\nid = "day"\nweekdays = ["Mon", "Tue", "Wed", "Thu", "Fri"]\n'
            text += f'opens = "{OPENS}"\ncloses = "{CLOSES}"\n'
        for day in self.drills if with_drills else ():
            text += f'[[day]]\ndate = {day}\n[[day.session]]\nid = "drill-{day}"\nrole = "secondary"\n'
            text += 'purpose = "drill"\nsource = "circular"\n'
            text += f'opens = "{DRILL_OPENS}"\ncloses = "{DRILL_CLOSES}"\n'
        return text
