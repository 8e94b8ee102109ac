/*
 * text.c - reads numbers and positions, and looks names up in lists.
 */
#include "postgres.h"

#include "proxy.h"

/* The parsers advance *text.  Unlike sscanf() they accept no sign, space or overflow. */
bool
parse_number(const char **text, int base, int most_digits, uint64 *number)
{
	size_t		digits = strspn(*text, base == 16 ? "0123456789abcdefABCDEF" : "0123456789");
	char	   *end;

	if (digits == 0 || digits > most_digits)
		return false;
	*number = strtoull(*text, &end, base);
	*text += digits;
	return end == *text;
}

bool
parse_char(const char **text, char expected)
{
	if (**text != expected)
		return false;
	(*text)++;
	return true;
}

bool
parse_position(const char **text, Position *position)
{
	uint64		timeline;
	uint64		high;
	uint64		low;

	if (!(parse_number(text, 10, 10, &timeline) && parse_char(text, ':') &&
		  parse_number(text, 16, 8, &high) && parse_char(text, '/') && parse_number(text, 16, 8, &low)))
		return false;
	position->timeline = (TimeLineID) timeline;
	position->lsn = high << 32 | low;
	return timeline > 0 && timeline <= PG_UINT32_MAX;
}

bool
is_listed(const char *name, const char *const *names, int count)
{
	for (int i = 0; i < count; i++)
		if (strcmp(name, names[i]) == 0)
			return true;
	return false;
}
